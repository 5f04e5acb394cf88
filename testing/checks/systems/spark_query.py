"""A streaming query that copies the values of a topic into text files. Arguments: bootstrap, topic, jars."""

import sys

from pyspark.sql import SparkSession

bootstrap, topic, jars = sys.argv[1:]
builder = SparkSession.builder.master("local[2]").config("spark.driver.extraClassPath", jars)
spark = builder.config("spark.ui.enabled", "false").config("spark.driver.host", "127.0.0.1").getOrCreate()
options = {"kafka.bootstrap.servers": bootstrap, "subscribe": topic, "startingOffsets": "earliest"}
records = spark.readStream.format("kafka").options(**options, maxOffsetsPerTrigger=5000).load()
values = records.selectExpr("CAST(value AS STRING)")
values.writeStream.format("text").option("checkpointLocation", "checkpoint").start("output").awaitTermination()
