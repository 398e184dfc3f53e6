#!/bin/sh
# Packs the programs in a directory: .tar.gz, .rpm, .deb and container image. For build.sh, which sets the variables.
set -eu
programs=$1
from=shell-tokio/packaging
name=mews-$version-$arch
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/tar/$name"
cp "$programs/$daemon" "$programs/mews" LICENSE-MIT LICENSE-APACHE \
  $from/mewsd.service $from/mews.sysusers $from/mews.toml $from/mews-setup \
  $from/mews-backup.service $from/mews-backup.timer $from/backup.env "$work/tar/$name"
cp "$notices" "$work/tar/$name/NOTICES.txt"
tar --sort=name --mtime="@$SOURCE_DATE_EPOCH" --owner=0 --group=0 --numeric-owner -C "$work/tar" -c "$name" \
  | gzip -9n > "dist/$name.tar.gz"

# Files of the .deb and the .rpm.
root=$work/root
put() { install -D -m "$1" "$2" "$root$3"; }
# Installs what `mews` prints.
text() {
  path=$1
  shift
  $run "$programs/mews" "$@" > "$work/text"
  put 644 "$work/text" "$path"
}
put 755 "$programs/$daemon" "/usr/bin/$daemon"
[ "$daemon" = mewsd ] || ln -s "$daemon" "$root/usr/bin/mewsd"
put 755 "$programs/mews" /usr/bin/mews
put 755 $from/mews-setup /usr/bin/mews-setup
put 644 $from/mewsd.service /usr/lib/systemd/system/mewsd.service
put 644 $from/mews-backup.service /usr/lib/systemd/system/mews-backup.service
put 644 $from/mews-backup.timer /usr/lib/systemd/system/mews-backup.timer
# postinst copies it for a new node. As a configuration file of the package, an upgrade would replace it, and open its ports.
put 644 $from/mews.toml /usr/share/mews/mews.toml
# It may get a token. systemd reads it as root.
put 600 $from/backup.env /etc/mews/backup.env
put 644 core/CONFIGURATION.md /usr/share/doc/mews/CONFIGURATION.md
put 644 CHANGELOG.md /usr/share/doc/mews/CHANGELOG.md
put 644 LICENSE-MIT /usr/share/doc/mews/copyright
put 644 "$notices" /usr/share/doc/mews/NOTICES.txt
text /usr/share/bash-completion/completions/mews completions bash
text /usr/share/fish/vendor_completions.d/mews.fish completions fish
# Debian and Fedora have different folders for zsh.
text /usr/share/zsh/vendor-completions/_mews completions zsh
text /usr/share/zsh/site-functions/_mews completions zsh
text /usr/share/man/man1/mews.1 man
gzip -9n "$root/usr/share/man/man1/mews.1"
find "$root" -exec touch -h -d "@$SOURCE_DATE_EPOCH" {} +

if command -v rpmbuild > /dev/null; then
  files=$(cd "$root" && find . ! -type d ! -path './etc/mews/*' | sed 's/^\.//' | sort)
  cat > "$work/mews.spec" <<SPEC
Name: mews
Version: $version
Release: 1
Summary: S3-compatible object store for one or several sites
License: MIT OR Apache-2.0
Requires(post): /usr/sbin/useradd
Recommends: ca-certificates
AutoReqProv: no
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w6.xzdio
%global use_source_date_epoch_as_buildtime 1
%global _buildhost localhost

%description
Mews keeps several copies of each object on nodes of your own, from small
boards to servers. The configuration is in /etc/mews/mews.toml.

%install
cp -a $root/. %{buildroot}/

# The scripts of the .deb, with the words that dpkg gives them.
%post
if [ "\$1" -gt 1 ]; then set -- configure upgrade; else set -- configure ""; fi
$(sed 1d $from/postinst)

%preun
if [ "\$1" = 0 ]; then set -- remove; else set -- upgrade; fi
$(sed 1d $from/prerm)

%files
%defattr(-,root,root)
%ghost %config(noreplace) %attr(644,root,root) /etc/mews/mews.toml
%config(noreplace) /etc/mews/backup.env
$files
SPEC
  rpmbuild -bb --quiet --target "$rpm-linux" -D "_topdir $work/rpm" -D "_rpmdir $work/rpm" "$work/mews.spec"
  cp "$work/rpm/$rpm/"*.rpm "dist/$name.rpm"
else
  echo "$arch: no .rpm without rpmbuild; on Debian, run: apt install rpm" >&2
fi

if command -v dpkg-deb > /dev/null; then
  put 755 $from/preinst /DEBIAN/preinst
  put 755 $from/postinst /DEBIAN/postinst
  put 755 $from/prerm /DEBIAN/prerm
  put 755 $from/postrm /DEBIAN/postrm
  echo /etc/mews/backup.env > "$root/DEBIAN/conffiles"
  cat > "$root/DEBIAN/control" <<CONTROL
Package: mews
Version: $version
Architecture: $deb
Maintainer: The Mews contributors <mews@localhost>
Depends: passwd
Recommends: ca-certificates
Section: net
Priority: optional
Installed-Size: $(du -sk --exclude=DEBIAN "$root" | cut -f 1)
Description: S3-compatible object store for one or several sites
 Mews keeps several copies of each object on nodes of your own, from small
 boards to servers. The configuration is in /etc/mews/mews.toml.
CONTROL
  dpkg-deb --build --root-owner-group "$root" "dist/$name.deb"
else
  echo "$arch: no .deb without dpkg-deb" >&2
fi

$from/image.sh "$programs" "dist/$name.image.tar"
