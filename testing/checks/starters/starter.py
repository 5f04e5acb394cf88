"""Starts an image with Testcontainers, writes a record, and prints what a group reads. Usage: IMAGE [kraft]"""

import sys

from confluent_kafka import Consumer, Producer
from testcontainers.community.kafka import KafkaContainer

kafka = KafkaContainer(sys.argv[1])
with kafka.with_kraft() if "kraft" in sys.argv else kafka:
    settings = {"bootstrap.servers": kafka.get_bootstrap_server()}
    producer = Producer(settings)
    producer.produce("checked", b"a record")
    producer.flush(60)
    consumer = Consumer({**settings, "group.id": "python", "auto.offset.reset": "earliest"})
    consumer.subscribe(["checked"])
    for record in consumer.consume(1, 60):
        print("read:", record.error() or (record.value() or b"").decode())
    consumer.close()
