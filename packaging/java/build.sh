#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER [BINARY...]
# Builds the jar of the JUnit extension with each BINARY into FOLDER, and prints its path. The same binaries, commit and
# JDK give the same bytes.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
folder=$2
command -v mvn >/dev/null || { echo "mvn is missing: apt-get install maven default-jdk-headless" >&2; exit 1; }
platforms=$("$here/../platforms.sh" "$1" "${@:3}")
version=${platforms%% *}
jar=millrace-junit-$version.jar

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cp -R "$here/src" "$work"
sed "s/VERSION/$version/" "$here/pom.xml" >"$work/pom.xml"
resources=$work/src/main/resources
install -m 644 "$here/../../LICENSE" "$resources/META-INF"
while read -r _ system arch binary; do
  install -D -m 644 "$binary" "$resources/millrace/junit/$system-$arch/millrace"
  # The hash names the unpacked copy, so that a test need not read the binary to find it.
  sha256sum <"$binary" | cut -c -16 >"$resources/millrace/junit/$system-$arch/hash"
done <<<"$platforms"
mvn --batch-mode --quiet --file "$work/pom.xml" resources:resources compiler:compile jar:jar >&2
install -D -m 644 "$work/target/$jar" "$folder/$jar"
echo "$folder/$jar"
