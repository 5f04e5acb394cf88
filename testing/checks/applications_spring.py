"""Spring Boot's KafkaAdmin, retry topics and transactions through kills."""

from __future__ import annotations

import argparse

from adoption_clients import create, ends, setting, write
from apache_kafka import properties
from applications_site import SETTINGS, Output, application, compiled, feed, java_login, kills
from brokers import Cluster

BOOT = "4.2.0"


def class_path() -> str:
    """Returns the class path of the application."""
    return compiled(f"spring-{BOOT}", "Shop.java", f"org.springframework.boot:spring-boot-starter-kafka:{BOOT}")


def spring(options: argparse.Namespace) -> str:
    """Copies records in transactions, of which some roll back, in a group of KIP-848."""
    with Cluster(options.binary, secure=True, settings=SETTINGS) as here:
        create(here, "in", partitions=2)
        login = java_login(here)
        settings = {
            "bootstrap-servers": login.pop("bootstrap.servers"),
            "security.protocol": login.pop("security.protocol"),
            "admin.fail-fast": "true",
            "admin.modify-topic-configs": "true",
            "producer.transaction-id-prefix": "shop-",
            "consumer.auto-offset-reset": "earliest",
            "consumer.isolation-level": "read_committed",
        } | {f"properties.{key}": value for key, value in login.items()}
        properties(here.folder / "application.properties", {f"spring.kafka.{key}": it for key, it in settings.items()})
        with application(here.folder, class_path(), "shop.Shop", "--logging.level.org.apache.kafka=warn") as shop:
            shop.until("the start", lambda: shop.logged("Started Shop"))
            assert (len(ends(here, "in")), setting(here, "in", "retention.ms")) == (4, "86400000")
            failing = [job for job in write(here.librdkafka, "jobs", 20) if job.endswith("3")]
            with Output(here, "out") as output, Output(here, "jobs-dlt") as letters:
                with feed(here, "in") as sent:
                    shop.until("a rollback", lambda: shop.logged("a planned rollback"))
                    output.advances(shop, sent, "a rollback")
                    kills(here, shop, output, sent)
                output.assert_once(sent)
                # Retry topics promise each record at least once.
                shop.until("the dead letters", lambda: letters.has(failing))
                assert set(letters.seen) == set(failing), letters.seen
    return f"{len(sent)} records, each once; {len(failing)} dead letters"
