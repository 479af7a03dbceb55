"""Checks kafka-console-share-consumer and kafka-share-groups, on an active group and on an empty one."""

CONSUMER = "kafka-console-share-consumer"
GROUPS = "kafka-share-groups"


def share_groups(kafka):
    topic, group = kafka.filled(), kafka.name("workers")
    kafka(
        "kafka-configs", "--alter", "--group", group, "--add-config", "share.auto.offset.reset=earliest"
    ).expect_output(rf"^Completed updating config for group {group}\.$")
    consumer = kafka.start(CONSUMER, "--topic", topic, "--group", group)
    try:
        consumer.until(lambda: lag(kafka, group) == 0, "the group accepts what it read")
        active(kafka, topic, group)
    finally:
        consumer.stop()
    inactive(kafka, group)
    resets(kafka, topic, group)
    acknowledgements(kafka, topic, group)
    deletes(kafka, topic, group)


def lag(kafka, group):
    """Returns the sum of the lags, or None while the group has a partition without a lag or no partition at all."""
    rows = [line.split() for line in kafka(GROUPS, "--describe", "--group", group).out.splitlines()]
    lags = [row[-1] for row in rows if row[:1] == [group]]
    return sum(map(int, lags)) if lags and all(map(str.isdigit, lags)) else None


def active(kafka, topic, group):
    describe = (GROUPS, "--describe", "--group", group)
    kafka(*describe, "--members").expect_output(
        rf"^{group} +\S+ +/127\.0\.0\.1 +console-share-consumer +1 +{topic}:0 *$"
    )
    kafka(*describe, "--state").expect_output(rf"^{group} +\S+:\d+ +\(\d+\) +Stable +1 *$")
    kafka(GROUPS, "--list", "--state").expect_output(rf"^{group} +Stable *$")
    kafka("kafka-groups", "--list").expect_output(rf"^{group} +Share +share *$")
    kafka("kafka-consumer-groups", "--list").expect_no_output(group)
    output = kafka(GROUPS, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute")
    output.expect_output(rf"Share group '{group}' is not empty", code=output.code)
    output = kafka(GROUPS, "--delete", "--group", group)
    output.expect_output(r"(?i)not ?empty", code=output.code)


def inactive(kafka, group):
    kafka(GROUPS, "--describe", "--group", group, "--state").expect_output(
        rf"^Share group '{group}' has no active members\.$", rf"^{group} +\S+:\d+ +\(\d+\) +Empty +0 *$"
    )


def resets(kafka, topic, group):
    reset = (GROUPS, "--reset-offsets", "--group", group)
    kafka(*reset, "--topic", topic, "--to-latest", "--execute").expect_output(rf"^{group} +{topic} +0 +100 *$")
    kafka(*reset, "--topic", topic, "--to-earliest", "--dry-run").expect_output(rf"^{group} +{topic} +0 +0 *$")
    kafka(GROUPS, "--describe", "--group", group).expect_output(rf"^{group} +{topic} +0 +100 +0 *$")
    kafka(*reset, "--all-topics", "--to-datetime", "2020-01-01T00:00:00.000", "--execute").expect_output(
        rf"^{group} +{topic} +0 +0 *$"
    )
    kafka(GROUPS, "--describe", "--group", group).expect_output(rf"^{group} +{topic} +0 +0 +100 *$")


def acknowledgements(kafka, topic, group):
    """Released records return with a higher delivery count, and rejected ones are finished."""
    reading = (CONSUMER, "--topic", topic, "--group", group, "--max-messages", 100)
    shown = ("--formatter-property", "print.delivery=true")
    for count, kind in ((1, "--release"), (2, "--reject")):
        kafka(*reading, *shown, kind).expect_output().lines([f"Delivery:{count}\t{line}" for line in kafka.text[:100]])
    kafka(GROUPS, "--describe", "--group", group).expect_output(rf"^{group} +{topic} +0 +\d+ +0 *$")


def deletes(kafka, topic, group):
    kafka(GROUPS, "--delete-offsets", "--group", group, "--topic", topic).expect_output(rf"^{topic} +Successful *$")
    kafka(GROUPS, "--describe", "--group", group).expect_no_output(rf"^{group} +{topic} ")
    kafka(GROUPS, "--delete", "--group", group).expect_output(
        rf"^Deletion of requested share groups \('{group}'\) was successful\.$"
    )
    kafka(GROUPS, "--list").expect_no_output(group)
