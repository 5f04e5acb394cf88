#!/usr/bin/env bash
# Usage: build.sh BINARY FOLDER
# Builds the wheel around BINARY into FOLDER, and prints its path. The same binary and commit give the same bytes.
set -euo pipefail
umask 022
here=$(cd "$(dirname "$0")" && pwd)
binary=$1 folder=$(realpath -m "$2")
command -v python3 >/dev/null || { echo "python3 is missing: apt-get install python3" >&2; exit 1; }
description=$("$here/../describe.sh" "$binary")
read -r version arch oldest system <<<"$description"
# By this tag, pip refuses the wheel on a machine that cannot load the binary.
case $system-$oldest in
  linux-*) tag=py3-none-manylinux_${oldest/./_}_$arch ;;
  macos-10.*) tag=py3-none-macosx_${oldest/./_}_$arch ;;
  # From macOS 11 on, pip knows only tags with the minor version 0.
  macos-*) tag=py3-none-macosx_${oldest%.*}_0_${arch/aarch64/arm64} ;;
esac
info=millrace-$version.dist-info wheel=millrace-$version-$tag.whl

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install -D -m 755 "$binary" "$work/millrace/bin/millrace"
cd "$work"
install -m 644 "$here"/millrace/{*.py,py.typed} millrace
install -D -m 644 "$here/../../LICENSE" "$info/licenses/LICENSE"
cat >"$info/METADATA" <<END
Metadata-Version: 2.4
Name: millrace
Version: $version
Summary: A real broker for the tests of Kafka clients, with a pytest fixture and faults on request
License-Expression: Apache-2.0
License-File: LICENSE
Classifier: Framework :: Pytest
Requires-Python: >=3.9
END
printf '%s\n' "Wheel-Version: 1.0" "Generator: millrace" "Root-Is-Purelib: false" "Tag: $tag" >"$info/WHEEL"
printf '%s\n' "[console_scripts]" "millrace = millrace.__main__:main" \
  "[pytest11]" "millrace = millrace.pytest_plugin" >"$info/entry_points.txt"

files=$(find millrace "$info" -type f | LC_ALL=C sort)
for file in $files; do
  hash=$(sha256sum "$file" | cut -c -64 | tr a-f A-F | basenc --base16 --decode | basenc --base64url)
  echo "$file,sha256=${hash%=},$(stat -c %s "$file")"
done >"$info/RECORD"
echo "$info/RECORD,," >>"$info/RECORD"
find . -exec touch -d 2000-01-01 {} +
mkdir -p "$folder"
python3 -m zipfile --create "$folder/$wheel" millrace "$info"
echo "$2/$wheel"
