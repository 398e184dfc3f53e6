"""The manual's recipes for an audit, a leaver and an erasure. A part of manual.py."""

import re

from manual_machine import Network, Page

# A part of each code block of these recipes, by its page.
BLOCKS = {
    "alerts.md": ["journalctl"],
    "access.md": ["key delete ann", "admin.token", "node ban"],
    "undo.md": ["list-object-versions", "undo off", "undo 4d"],
}
CONTENTS = "the applicant's career"


def take_audit_blocks(page):
    return [page.take(part) for part in BLOCKS[page.name]]


def follow_search(home):
    (search,) = take_audit_blocks(Page("alerts.md"))
    home.run("aws s3 cp cv s3://files/salaries.xlsx; aws s3 cp s3://files/salaries.xlsx -")
    home.run("aws s3api copy-object --bucket files --key cat.jpg --copy-source files/salaries.xlsx; aws s3 rm s3://files/salaries.xlsx")
    history, grep = search.splitlines()
    home.run(history, expect="DeleteObject")
    # A test may not change the machine's services, so the log is in a file.
    found = home.run(re.sub(r"journalctl [^|]*", f"cat {home.log} ", grep))
    assert {"GetObject", "CopyObject", "DeleteObject"} <= set(re.findall(r"operation=(\w+)", found)), found


def follow_erasure(home):
    delete, shorten, restore = take_audit_blocks(Page("undo.md"))
    home.run("mews bucket versioning files --enable; mkdir -p /mnt/usb")
    # The backup asks before it expires most of a bucket.
    home.run("mkdir others; for name in 1 2 3 4; do seq 99 > others/cv.pdf.$name; done; aws s3 sync others s3://files")
    home.run("aws s3 cp cv s3://files/cv.pdf; aws s3 rm s3://files/cv.pdf; aws s3 cp cv s3://files/cv.pdf")
    home.run("mews backup /mnt/usb/mews; mews meta snapshot")
    home.run(delete)
    left = home.run("aws s3api list-object-versions --bucket files --prefix cv.pdf")
    assert '"Key": "cv.pdf"' not in left and '"cv.pdf.1"' in left, left
    home.run("mews undo files --since 1h --dry-run", expect="+ cv.pdf")
    find_copies = f'grep -rlF "{CONTENTS}" /mnt/usb/mews mews-data/meta/snapshots'
    home.run(find_copies, expect="usb")
    search = re.search(r"`(mews backup find .*?)`", Page("undo.md").text)[1]
    home.run(search, expect="files/cv.pdf\n")
    home.run(re.sub(r"(?m) off\b.*", r"\g<0> --yes", shorten))
    home.run(restore)
    assert "+ cv.pdf" not in home.attempt("mews undo files --since 1h --dry-run").stdout
    assert "files/cv.pdf\n" not in home.run(search)
    assert not home.attempt(find_copies).stdout


def follow_leaver(home):
    delete, replace_token, replace_secrets = take_audit_blocks(Page("access.md"))
    home.run("for name in ann ann/laptop ci; do mews key create $name; done")
    home.run(re.sub(r"key delete \S+", r"\g<0> --yes", delete), expect="# ann/laptop")
    old_token = home.read("mews-data/admin.token").strip()
    home.run(replace_token)
    home.stop()
    home.start("mewsd quickstart")
    home.run_refused(f"mews --dir mews-data --token {old_token} key list", "invalid token")
    home.run(replace_secrets.replace("--unknown", "--unknown --yes"), expect="The ban holds")
    home.run_refused("aws s3 ls s3://files", "SignatureDoesNotMatch")


def follow_audits(folder, programs):
    with Network(folder, programs, ["home"]) as (home,):
        home.environment["MEWS_LOG"] = re.search(r"MEWS_LOG=(\S+)", Page("alerts.md").take("[Service]", "ini"))[1]
        home.start("mewsd quickstart")
        home.run(Page("buckets.md").take("key create owner"))
        home.write("cv", "a salary")
        follow_search(home)
        home.write("cv", CONTENTS)
        follow_erasure(home)
        follow_leaver(home)
