"""Runs librdkafka's mock cluster with the topic `cdrs`. Prints its brokers, and then every message."""

import json

from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition

cluster = Producer({"test.mock.num.brokers": 3})
metadata = cluster.list_topics("cdrs", timeout=10)
brokers = [f"{broker.host}:{broker.port}" for broker in metadata.brokers.values()]
consumer = Consumer({"bootstrap.servers": ",".join(brokers), "group.id": "test", "check.crcs": True})
consumer.assign([TopicPartition("cdrs", it, OFFSET_BEGINNING) for it in metadata.topics["cdrs"].partitions])
print("brokers", json.dumps(brokers), flush=True)
while True:
    message = consumer.poll(1)
    if message is not None and not message.error():
        print("message", message.key().decode(), message.value().decode(), flush=True)
