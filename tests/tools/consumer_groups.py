"""Checks kafka-consumer-groups: describes an active group, and resets and deletes an empty one.

Also reads the group's records from the offsets topic with the console consumer.
"""

import re

GROUPS = "kafka-consumer-groups"


def consumer_groups(kafka):
    topic, group = kafka.filled(partitions=2), kafka.name("group")
    consumer = kafka.start("kafka-console-consumer", "--topic", topic, "--group", group, "--from-beginning")
    try:
        committed = re.compile(rf"^{group} +{topic} +0 +100 ", re.M)
        consumer.until(
            lambda: committed.search(kafka(GROUPS, "--describe", "--group", group).out),
            "the group commits what it read",
        )
        active(kafka, topic, group)
    finally:
        consumer.stop()
    inactive(kafka, topic, group)
    recorded(kafka, topic, group)
    resets(kafka, topic, group)
    deletes(kafka, topic, group)


def active(kafka, topic, group):
    describe = (GROUPS, "--describe", "--group", group)
    kafka(*describe).expect_output(
        rf"^{group} +{topic} +0 +100 +100 +0 +console-consumer-\S+ +/127\.0\.0\.1 +console-consumer *$",
        rf"^{group} +{topic} +1 +0 +0 +0 +console-consumer-\S+ ",
    )
    kafka(*describe, "--members", "--verbose").expect_output(
        rf"^{group} +console-consumer-\S+ +/127\.0\.0\.1 +console-consumer +2 +- +{topic}:0,1 +- +- *$"
    )
    kafka(*describe, "--state").expect_output(rf"^{group} +\S+:\d+ +\(\d+\) +range +Stable +1$")
    kafka(GROUPS, "--list").expect_output(rf"^{group}$")
    kafka(GROUPS, "--list", "--state").expect_output(rf"^{group} +Stable *$")
    kafka(GROUPS, "--list", "--type", "classic").expect_output(rf"^{group} +Classic *$")
    kafka(GROUPS, "--list", "--state", "empty").expect_no_output(rf"^{group} ")
    kafka("kafka-groups", "--list").expect_output(rf"^{group} +Classic +consumer *$")
    refused = rf"Assignments can only be reset if the group '{group}' is inactive, but the current state is Stable\."
    output = kafka(GROUPS, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    output.expect_output(refused, code=output.code)
    output = kafka(GROUPS, "--delete", "--group", group)
    output.expect_output(rf"Group '{group}' could not be deleted due to: .*GroupNotEmptyException", code=output.code)


def inactive(kafka, topic, group):
    describe = (GROUPS, "--describe", "--group", group)
    kafka(*describe).expect_output(
        rf"^Consumer group '{group}' has no active members\.$", rf"^{group} +{topic} +0 +100 +100 +0 +- +- +- *$"
    )
    kafka(*describe, "--state").expect_output(rf"^{group} +\S+:\d+ +\(\d+\) +- +Empty +0$")
    kafka(GROUPS, "--list", "--state", "empty").expect_output(rf"^{group} +Empty *$")


def recorded(kafka, topic, group):
    """Kafka's formatters find the group and its offset in the offsets topic."""
    offset = rf'"group":"{group}","topic":"{topic}","partition":0}}}}.*"offset":100,'
    generation = rf'"group":"{group}"}}}}.*"protocolType":"consumer","generation":1,"protocol":"range"'
    for formatter, record in (("OffsetsMessage", offset), ("GroupMetadataMessage", generation)):
        formatter = f"org.apache.kafka.tools.consumer.{formatter}Formatter"
        reading = ("--topic", "__consumer_offsets", "--from-beginning", "--formatter", formatter)
        consumer = kafka.start("kafka-console-consumer", *reading)
        try:
            consumer.until(lambda: re.search(record, consumer.text()), f"{formatter} prints {record}")
        finally:
            consumer.stop()


def resets(kafka, topic, group):
    one = (GROUPS, "--reset-offsets", "--group", group, "--topic", f"{topic}:0")

    def moves(offset, *how):
        """Resets the offset, first as a dry run and then for real."""
        line = rf"^{group} +{topic} +0 +{offset} *$"
        kafka(*one, *how, "--dry-run").expect_output(line)
        kafka(*one, *how, "--execute").expect_output(line)
        kafka(GROUPS, "--describe", "--group", group).expect_output(
            rf"^{group} +{topic} +0 +{offset} +100 +{100 - offset} "
        )

    kafka(*one, "--to-earliest", "--dry-run").expect_output(rf"^{group} +{topic} +0 +0 *$")
    kafka(GROUPS, "--describe", "--group", group).expect_output(rf"^{group} +{topic} +0 +100 +100 +0 ")
    moves(0, "--to-earliest")
    moves(42, "--to-offset", 42)
    kafka(*one, "--shift-by", -2, "--execute").expect_output(rf"^{group} +{topic} +0 +40 *$")
    kafka(*one, "--shift-by", -1000, "--execute").expect_output(rf"^{group} +{topic} +0 +0 *$")
    moves(100, "--to-latest")
    moves(0, "--to-datetime", "2020-01-01T00:00:00.000")
    kafka(*one, "--by-duration", "PT0S", "--execute").expect_output(rf"^{group} +{topic} +0 +100 *$")
    kafka(*one, "--by-duration", "PT1H", "--execute").expect_output(rf"^{group} +{topic} +0 +0 *$")
    plan = kafka.file(f"{topic},0,7\n")
    every = (GROUPS, "--reset-offsets", "--group", group)
    kafka(*every, "--from-file", plan, "--execute").expect_output(rf"^{group} +{topic} +0 +7 *$")
    kafka(*every, "--all-topics", "--to-current", "--export", "--dry-run").expect_output(rf'^"?{topic}"?,0,7$')


def deletes(kafka, topic, group):
    kafka(GROUPS, "--delete-offsets", "--group", group, "--topic", f"{topic}:0").expect_output(
        rf"^Request succeeded for deleting offsets from group {group}\.$", rf"^{topic} +0 +Successful *$"
    )
    kafka(GROUPS, "--describe", "--group", group).expect_no_output(rf"^{group} +{topic} +0 ")
    kafka(GROUPS, "--delete", "--group", group).expect_output(
        rf"^Deletion of requested consumer groups \('{group}'\) was successful\.$"
    )
    output = kafka(GROUPS, "--describe", "--group", group)
    output.expect_output(rf"GroupIdNotFoundException: Group {group} not found\.", code=output.code)
    output = kafka(GROUPS, "--delete", "--group", group)
    output.expect_output(rf"Group '{group}' could not be deleted due to: .*GroupIdNotFoundException", code=output.code)
