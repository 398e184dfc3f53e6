"""Follows the recipes of websites.md and hosting.md, for manual.py. website_browser.mjs runs the page for uploads.

The node has a certificate of its own in place of Let's Encrypt. Its address stands for s3.example.org, because only curl can do without DNS.
"""

import socket

from manual_machine import Network, Page

FILES = {
    "index.html": "the blog",
    "404.html": "no such page",
    "posts/first day.html": "the first post",
    "assets/app-1f3c.js": "a script",
    "assets/logo-9b2e.png": "a logo",
}


def publish_node(home, page):
    """Returns the address for HTTPS."""
    with socket.create_server((home.ip, 0)) as listener:
        address = f"{home.ip}:{listener.getsockname()[1]}"
    certificate, key = home.folder / "certificate.pem", home.folder / "key.pem"
    home.run(f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=home -out {certificate} -keyout {key} "
             f"-addext subjectAltName=IP:{home.ip},DNS:example.org,DNS:www.example.org,DNS:friend.example.org")
    options, _acme = page.take("tls_bind_addr", "toml").split("[tls.acme]")
    options = options.replace("127.0.0.1:3900", home.addresses["3900"]).replace("[::]:80", home.addresses["3902"]).replace("[::]:443", address)
    home.start("mewsd quickstart")
    home.stop()
    home.write("mews-data/mews.toml", f'{options}[tls]\ncertificate_file = "{certificate}"\nkey_file = "{key}"\n')
    home.start("mewsd")
    home.write(".curlrc", f'connect-to = ":443:{address}"\nconnect-to = ":80:{home.addresses["3902"]}"\n{home.read(".curlrc")}')
    home.environment |= dict.fromkeys(("CURL_CA_BUNDLE", "SSL_CERT_FILE"), str(certificate))
    return address


def assert_served(home, path, *parts):
    answer = home.run(f"curl --no-fail --include --compressed https://example.org/{path}")
    assert all(part in answer for part in parts), f"{path} lacks one of {parts}:\n{answer}"


def follow_website(home, page):
    for name, text in FILES.items():
        home.write(f"public/{name}", text)
    home.run(page.take("bucket website"))
    home.run(page.take("s3 sync"), expect="the blogthe blog")
    home.run("curl --location http://example.org/", expect="the blog")
    assert_served(home, "", "cache-control: no-cache")
    assert_served(home, "posts/first%20day", "404 Not Found", "no such page")
    for part in ("public/assets", "gzip", "${page%.html}"):
        home.run(page.take(part))
    assert_served(home, "posts/first%20day", "text/html", "content-encoding: gzip", "no-cache", "the first post")
    assert_served(home, "assets/app-1f3c.js", "javascript", "content-encoding: gzip", "immutable", "a script")
    assert_served(home, "assets/logo-9b2e.png", "image/png", "immutable", "a logo")
    assert_served(home, "missing", "404 Not Found", "no such page")


def follow_uploads(home, page, address):
    home.open_terminal()
    home.run(page.take("bucket cors"))
    server = page.take("boto3", "python").replace("s3.example.org", address)
    home.write("server.py", f'{server}\nprint(create_upload_url(5, "image/png"))')
    url = home.run(". ./uploads.env; python server.py").strip()
    upload = f"curl --include --request PUT --header 'Origin: https://app.example.org' '{url}'"
    home.run(f"{upload} --header 'Content-Type: image/png' --data photo", expect="access-control-allow-origin: https://app.example.org")
    home.run_refused(f"{upload} --header 'Content-Type: image/png' --data larger", "403")
    home.run_refused(f"{upload} --header 'Content-Type: text/html' --data photo", "403")


def follow_friend(home, page, address):
    home.open_terminal()
    home.run(page.take("key create friend"))
    key = home.query("""GetKeyInfo '{"search": "friend", "showSecretKey": true}'""")
    commands = page.take("rclone copy").replace("s3.example.org", address)
    commands = commands.replace("=KEY_ID", f"={key['accessKeyId']}").replace("=SECRET_KEY", f"={key['secretAccessKey']}")
    home.write("Pictures/cat.jpg", "a cat")
    home.run(commands, expect="Total objects: 1")
    home.run("mews bucket info friend", expect="200 GB")
    for command in ("mkdir friend:second", "ls friend:example.org"):
        home.run_refused(f"rclone --retries 1 {command}", "AccessDenied")
    home.run("mews bucket set-quotas friend --max-size 1M")
    home.write("large", "x" * 1_100_000)
    home.run_refused("rclone --retries 1 copy large friend:friend", "QuotaExceeded")


def follow_member(home, page):
    """Continues with the key of `follow_friend`."""
    home.run(page.take("bucket create friend.example.org"))
    home.run("rclone copy Pictures friend:friend.example.org")
    visit = "curl https://friend.example.org/cat.jpg"
    home.run(visit, expect="a cat")
    restore = home.run(page.take("--expires-in 0s")).split("To restore the website: ")[1].splitlines()[0]
    home.run_refused(visit, "404")
    home.run_refused("rclone --retries 1 ls friend:friend", "AccessDenied")
    home.run(f"{restore}\n{page.take('--never-expires')}\n{visit}", expect="a cat")
    home.run("rclone ls friend:friend", expect="cat.jpg")
    home.run("\n".join(f"{command} --yes" for command in page.take("key delete").splitlines()))
    assert "friend" not in home.run("mews bucket list; mews key list")


def follow_websites(folder, programs):
    page = Page("websites.md")
    hosting = Page("hosting.md")
    with Network(folder, programs, ["home"]) as (home,):
        address = publish_node(home, page)
        follow_website(home, page)
        follow_friend(home, hosting, address)
        follow_member(home, hosting)
        follow_uploads(home, page, address)
    page.assert_all_taken()
    hosting.assert_all_taken()
