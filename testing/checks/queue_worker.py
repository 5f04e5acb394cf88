"""A worker of the check of queues, with the default share consumer of Python. `queues.py` describes it."""

import socket
import sys

from confluent_kafka import ShareConsumer


def main() -> None:
    """Works until it is killed. Each poll accepts the jobs of the previous one."""
    bootstrap, queue, port = sys.argv[1:4]
    consumer = ShareConsumer({"bootstrap.servers": bootstrap, "group.id": queue})
    consumer.subscribe([queue])
    while True:
        for job in consumer.poll(1.0):
            with socket.create_connection(("127.0.0.1", int(port))) as database:
                database.sendall(b"python %s\n" % (job.value() or b""))
                database.recv(16)


if __name__ == "__main__":
    main()
