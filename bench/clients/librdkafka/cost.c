// The part of librdkafka in bench/client_speed.py: cost produce|consume BOOTSTRAP TOPIC PARTITIONS RECORDS.
#include <librdkafka/rdkafka.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static void check(int failed, const char *what) {
    if (failed) {
        fprintf(stderr, "%s\n", what);
        exit(1);
    }
}

static void set(rd_kafka_conf_t *conf, const char *key, const char *value) {
    char error[256];
    check(rd_kafka_conf_set(conf, key, value, error, sizeof error) != RD_KAFKA_CONF_OK, error);
}

static void delivered(rd_kafka_t *client, const rd_kafka_message_t *record, void *opaque) {
    check(record->err, rd_kafka_err2str(record->err));
}

static void produce(rd_kafka_t *client, rd_kafka_topic_t *topic, long records) {
    static char value[100];
    for (long number = 0; number < records; number++) {
        char key[24];
        int length = sprintf(key, "%ld", number);
        while (rd_kafka_produce(topic, RD_KAFKA_PARTITION_UA, 0, value, sizeof value, key, length, NULL)) {
            check(rd_kafka_last_error() != RD_KAFKA_RESP_ERR__QUEUE_FULL, "cannot produce");
            rd_kafka_poll(client, 10);
        }
    }
    check(rd_kafka_flush(client, -1), "cannot flush");
}

static void consume(rd_kafka_t *client, rd_kafka_topic_t *topic, int partitions, long records) {
    rd_kafka_queue_t *queue = rd_kafka_queue_new(client);
    for (int partition = 0; partition < partitions; partition++) {
        check(rd_kafka_consume_start_queue(topic, partition, RD_KAFKA_OFFSET_BEGINNING, queue), "cannot consume");
    }
    for (long read = 0; read < records;) {
        rd_kafka_message_t *batch[500];
        ssize_t count = rd_kafka_consume_batch_queue(queue, 100, batch, 500);
        for (ssize_t at = 0; at < count; at++, read++) {
            check(batch[at]->err, rd_kafka_err2str(batch[at]->err));
            rd_kafka_message_destroy(batch[at]);
        }
    }
}

int main(int count, char **arguments) {
    check(count != 6, "five arguments");
    int produces = !strcmp(arguments[1], "produce");
    char error[256];
    rd_kafka_conf_t *conf = rd_kafka_conf_new();
    set(conf, "bootstrap.servers", arguments[2]);
    set(conf, produces ? "enable.idempotence" : "check.crcs", "true");
    if (produces) {
        rd_kafka_conf_set_dr_msg_cb(conf, delivered);
    }
    rd_kafka_t *client = rd_kafka_new(produces ? RD_KAFKA_PRODUCER : RD_KAFKA_CONSUMER, conf, error, sizeof error);
    check(!client, error);
    rd_kafka_topic_t *topic = rd_kafka_topic_new(client, arguments[3], NULL);
    if (produces) {
        produce(client, topic, atol(arguments[5]));
    } else {
        consume(client, topic, atoi(arguments[4]), atol(arguments[5]));
    }
    return 0;
}
