// Finds the binary in the optional package for this platform. Loading succeeds without one, so that only its use fails.

"use strict";

const path = require("node:path");
const { version } = require("./package.json");

const name = `millrace-${process.platform}-${process.arch}`;
try {
  exports.BINARY = require.resolve(`${name}/bin/millrace`);
} catch {
  // The command of this package, which prints the reason.
  exports.BINARY = path.join(__dirname, "bin", "millrace");
  exports.MISSING =
    `millrace has no binary for this machine: the optional package ${name} is not installed. ` +
    `Build the npm package with a binary for it, keep ${name}-${version}.tgz beside millrace-npm-${version}.tgz, ` +
    "and install without --omit=optional. Millrace runs on Linux with glibc and on macOS.";
}
