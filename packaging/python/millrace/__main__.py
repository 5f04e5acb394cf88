"""The command `millrace`, which replaces itself by the program in the wheel."""

import os
import sys

from . import BINARY


def main() -> None:
    os.execv(BINARY, [str(BINARY), *sys.argv[1:]])


if __name__ == "__main__":
    main()
