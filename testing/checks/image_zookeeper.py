"""A stand-in for the four requests that the image sends to ZooKeeper: connect, create, list and ping."""

from __future__ import annotations

import itertools
import socketserver
import struct
import threading

CREATE, LIST = 1, 8
NODES: dict[object, bytes] = {}
NUMBERS = itertools.count()
LOCK = threading.Lock()


def sized(data: bytes) -> bytes:
    return struct.pack(">i", len(data)) + data


class Session(socketserver.StreamRequestHandler):
    def handle(self) -> None:
        while size := self.rfile.read(4):
            request, body = self.rfile.read(int.from_bytes(size)), b""
            with LOCK:
                if int.from_bytes(request[4:8]) == CREATE:
                    NODES[self] = request[13 : 12 + int.from_bytes(request[8:12])] + b"%010d" % next(NUMBERS)
                    body = sized(b"/" + NODES[self])
                elif int.from_bytes(request[4:8]) == LIST:
                    body = struct.pack(">i", len(NODES)) + b"".join(map(sized, NODES.values()))
            self.wfile.write(sized(request[:4] + bytes(12) + body))

    def finish(self) -> None:
        with LOCK:
            NODES.pop(self, None)


def serve(host: str) -> None:
    server = socketserver.ThreadingTCPServer((host, 2181), Session)
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
