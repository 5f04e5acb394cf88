#!/bin/sh
# The command `millrace`. Node.js 20 cannot replace its process, so a shell does: signals must reach the program itself.
binary=$(node -e '
  const path = require("node:path");
  const folder = path.dirname(require("node:fs").realpathSync(process.argv[1]));
  const { BINARY, MISSING } = require(path.join(folder, "../binary.js"));
  if (MISSING) {
    console.error(MISSING);
    process.exit(1);
  }
  process.stdout.write(BINARY);
' "$0") || exit
exec "$binary" "$@"
