"""The clients of librdkafka with their defaults, as `adoption_move.py` describes them."""

from __future__ import annotations

import itertools
import sys
import threading
from collections.abc import Iterator

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, Producer

BOOTSTRAP, TOPIC = sys.argv[1:]
COMMON = {"bootstrap.servers": BOOTSTRAP, "log_level": 0}
stopped = threading.Event()


def say(line: str) -> None:
    """Prints a whole line at once."""
    sys.stdout.write(f"{line}\n")
    sys.stdout.flush()


def turns() -> Iterator[int]:
    """Counts twenty times a second until the input ends."""
    return itertools.takewhile(lambda _: not stopped.wait(0.05), itertools.count())


def produce() -> None:
    """Writes with an idempotent producer."""

    def report(error: KafkaError | None, message: Message) -> None:
        say(f"failed {error}" if error else f"acked {(message.value() or b'').decode()}")

    producer = Producer({**COMMON, "enable.idempotence": True})
    for number in turns():
        producer.produce(TOPIC, f"p{number}", partition=number % 3, on_delivery=report)
        producer.poll(0)
    producer.flush()


def transact() -> None:
    """Writes transactions, and repeats each one that was aborted."""
    number, producer = 0, None
    for _ in turns():
        try:
            if producer is None:
                producer = Producer({**COMMON, "transactional.id": TOPIC})
                producer.init_transactions()
            try:
                producer.begin_transaction()
                for partition, letter in enumerate("ab"):
                    producer.produce(TOPIC, f"t{number}{letter}", partition=partition)
                producer.commit_transaction()
            except KafkaException as error:
                if not error.args[0].txn_requires_abort() and error.args[0].code() != KafkaError._STATE:
                    raise
                say(f"error {error}")
                producer.abort_transaction()
                continue
            say(f"committed t{number}")
        except KafkaException as error:
            say(f"fatal {error}")
            producer = None
        number += 1


def consume() -> None:
    """Reads in a group."""
    consumer = Consumer({**COMMON, "group.id": TOPIC})
    consumer.subscribe([TOPIC])
    while True:
        if (message := consumer.poll(1)) is not None and not message.error():
            say(f"read {(message.value() or b'').decode()}")


def main() -> None:
    """Runs the three clients."""
    *writers, reader = (threading.Thread(target=work) for work in (produce, transact, consume))
    for thread in (*writers, reader):
        thread.start()
    sys.stdin.read()
    stopped.set()
    for writer in writers:
        writer.join()
    say("done")


if __name__ == "__main__":
    main()
