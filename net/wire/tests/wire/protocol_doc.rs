//! Checks that `docs/protocol.md` matches the API table.
//!
//! Run `RIVERRUN_WRITE_DOCS=1 cargo test -p riverrun-wire protocol` to regenerate the file.

use std::fmt::Write as _;
use std::path::PathBuf;

use wire::api::{self, Plane};

const INTRODUCTION: &str = "\
# Protocol

<!-- Generated from net/wire/src/api.rs: RIVERRUN_WRITE_DOCS=1 cargo test -p riverrun-wire protocol -->

riverrun supports these APIs of the Kafka protocol, in the same versions as Kafka 4.4. ApiVersions
returns the *advertised* versions. A request for any other API, except for the
[extensions](#extensions), closes the connection.

*Flexible from* is the first version with compact lengths and tagged fields (KIP-482). Requests of
the *data* plane contain records and are parsed in place; those of the *control* plane are decoded.

| key | API | advertised | served | flexible from | plane |
|---:|---|---|---|---:|---|
";

const NOTES: &str = "
## Version ranges for older clients

- Produce is advertised from version 0 but served from version 3. librdkafka before 2.11.1 sends
  uncompressed batches to a broker without version 0 (KAFKA-18659). Like Kafka 4, riverrun does not
  support the message formats of versions 0 to 2.
- JoinGroup starts at version 0. librdkafka before 2.11.0 disables consumer groups without it
  (KAFKA-19444).
- Tagged fields with their default value are omitted. librdkafka before 2.2.0 skips one byte too few
  for a tagged field.

## The wrong cluster or node

From version 5, an ApiVersions request can name the cluster and the node that the client means to
reach (KIP-1242). Any other node responds with `REBOOTSTRAP_REQUIRED`, and the client starts again
from its bootstrap servers. A node that is still starting responds once it knows its cluster.

## Extensions

The command line uses APIs and tagged fields that Kafka does not have. ApiVersions does not
list these APIs. `net/wire/src/messages` defines them all.

| extension | meaning |
|---|---|
| MirrorAppend, key 20000 | stores another cluster's batches in a mirror, if its log ends at a given offset, and raises its log start |
| VerifyReplica, key 20001 | checks about 1 MiB of a leader's or follower's log on its disk, and returns the offsets, epoch and CRC of each batch |
| tag 20000 of OffsetCommit and CreatePartitions | if true, topics that are not mirrors fail with `POLICY_VIOLATION` |
| tag 20000 of a topic in AlterShareGroupOffsets | a topic ID; unless it is zero, any topic but the mirror with that ID fails with `POLICY_VIOLATION` |

## Invalid requests

An ApiVersions request in an unsupported version gets a response in version 0, with error 35
(`UNSUPPORTED_VERSION`) and the supported range of ApiVersions itself (KIP-511). The broker closes
the connection after any of these:

- any other API in an unsupported version
- a frame above the size limit
- a request that Kafka would also fail to parse, such as one with null in a non-nullable field

Otherwise, requests are parsed as leniently as in Kafka:

| input | read as |
|---|---|
| bytes after the end of a request | ignored |
| invalid UTF-8 in a string | U+FFFD |
| a negative length | null |
| a boolean other than 0 | true |
| tagged fields in any order | accepted |
";

#[test]
fn protocol_page_is_generated_from_the_table() {
    let mut page = String::from(INTRODUCTION);
    for api in api::table() {
        let plane = match api.plane {
            Plane::Data => "data",
            Plane::Control => "control",
        };
        let first_flexible = match api.first_flexible {
            Some(version) => version.to_string(),
            None => "never".into(),
        };
        writeln!(
            page,
            "| {} | {} | {} | {} | {first_flexible} | {plane} |",
            api.key.wire(),
            api.name,
            api.advertised,
            api.served,
        )
        .unwrap();
    }
    page.push_str(NOTES);
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../docs/protocol.md");
    if std::env::var_os("RIVERRUN_WRITE_DOCS").is_some() {
        std::fs::write(&path, &page).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    assert!(
        found == page,
        "docs/protocol.md differs from the table; see this file's first lines"
    );
}
