#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER
# Builds the Debian package around BINARY into FOLDER, and prints its path.
# DEB_VERSION, DEB_MAINTAINER and DEB_XZ_LEVEL (0 to 9) replace the defaults below.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
root=$here/../..
binary=$(realpath "$1") folder=$2
command -v dpkg-shlibdeps >/dev/null || { echo "dpkg-shlibdeps is missing: apt-get install dpkg-dev" >&2; exit 1; }

# The time of the commit orders the builds of one version, and makes a build repeatable.
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -C "$root" log -1 --format=%ct 2>/dev/null || date +%s)}
version=${DEB_VERSION:-$("$binary" --version | cut -d ' ' -f 2)+$(date -u -d "@$SOURCE_DATE_EPOCH" +%Y%m%d%H%M%S)}
maintainer=${DEB_MAINTAINER:-Millrace contributors <contributors@millrace.invalid>}
architecture=$(dpkg --print-architecture)

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
tree=$work/debian/millrace
share=$tree/usr/share
doc=$share/doc/millrace

install -D -m 755 "$binary" "$tree/usr/bin/millrace"
strip --strip-all --remove-section=.comment "$tree/usr/bin/millrace"
install -D -m 644 "$here/millrace.toml" "$tree/etc/millrace/millrace.toml"
# The package has a user of its own, so that the same user can run `millrace check` on the data.
mkdir -p "$tree/lib/systemd/system"
sed -e 1d -e '/^DynamicUser=/d' -e 's|/usr/local/bin/|/usr/bin/|' -e 's|^Documentation=.*|Documentation=man:millrace(1)|' \
  "$root/packaging/millrace.service" >"$tree/lib/systemd/system/millrace.service"

mkdir -p "$share"/{man/man1,bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d}
"$binary" manual "$share/man/man1"
"$binary" completion bash >"$share/bash-completion/completions/millrace"
"$binary" completion zsh >"$share/zsh/vendor-completions/_millrace"
"$binary" completion fish >"$share/fish/vendor_completions.d/millrace.fish"
"$root/packaging/manual.sh" "$doc"
install -m 644 "$here/copyright" "$doc"
# The README links to it.
ln -s copyright "$doc/LICENSE"
printf 'millrace (%s) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' \
  "$version" "$maintainer" "$(date -u -R -d "@$SOURCE_DATE_EPOCH")" >"$doc/changelog"
gzip -9n "$doc/changelog" "$share"/man/man1/*

size=$(du -sk --apparent-size "$tree" | cut -f 1)
mkdir "$tree/DEBIAN"
touch "$work/debian/control"
libraries=$(cd "$work" && dpkg-shlibdeps -O debian/millrace/usr/bin/millrace)
cat >"$tree/DEBIAN/control" <<END
Package: millrace
Version: $version
Architecture: $architecture
Maintainer: $maintainer
Installed-Size: $size
Depends: ${libraries#*=}, adduser
Section: net
Priority: optional
Description: partitioned, durable message log for Kafka clients
 Millrace is a message broker that speaks the Kafka protocol. It needs no
 controller and no other service. One program is the broker, its web console,
 and the command line for topics, groups, users and clusters.
END
echo /etc/millrace/millrace.toml >"$tree/DEBIAN/conffiles"
for script in postinst prerm postrm; do
  install -m 755 "$here/$script.sh" "$tree/DEBIAN/$script"
done
(cd "$tree" && find lib usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)

mkdir -p "$folder"
package=$folder/millrace_${version}_$architecture.deb
dpkg-deb --root-owner-group -Zxz "-z${DEB_XZ_LEVEL:-9}" --build "$tree" "$package" >&2
echo "$package"
