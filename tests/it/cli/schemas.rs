//! Tests of `consume --schema-registry`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use serde_json::json;

use crate::support::cli::{Fixture, error_line};

/// Starts a registry that requires a password, and returns its URL.
fn start_registry() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!(
        "http://m%65:hunter2@{}/api/",
        listener.local_addr().unwrap()
    );
    let serve = move || {
        for stream in listener.incoming().flatten() {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head: Vec<_> = lines.take_while(|it| !it.is_empty()).collect();
            let body = match head[0].split([' ', '?']).nth(1).unwrap() {
                _ if !head.iter().any(|it| it.ends_with("Basic bWU6aHVudGVyMg==")) => json!(null),
                "/api/schemas/ids/1"
                | "/api/schemas/guids/30313233-3435-3637-3839-616263646566" => json!({
                    "schema": r#"{"type":"record","name":"R","fields":[{"name":"c","type":"C"}]}"#,
                    "references": [{ "name": "C", "subject": "a b/c", "version": 2 }],
                }),
                "/api/subjects/a%20b%2Fc/versions/2" => {
                    json!({ "schema": r#"{"type":"enum","name":"C","symbols":["RED","BLUE"]}"# })
                }
                "/api/schemas/ids/2" => json!({ "schema": "{}", "schemaType": "JSON" }),
                _ => json!(null),
            };
            let status = if body.is_null() { 404 } else { 200 };
            write!(
                &stream,
                "HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}"
            )
            .ok();
        }
    };
    std::thread::Builder::new().spawn(serve).unwrap();
    url
}

#[test]
fn framed_records_are_printed_as_json_and_one_that_fails_is_not_committed() {
    let fixture = Fixture::new("schemas");
    fixture.produce(
        "t -K |",
        b"\0\0\0\0\x02[1.10]|\0\0\0\0\x01\x02\nk|plain\n\0\0\0\0\x09|last\n",
    );
    let consume = format!("consume t -e -g g -r {}", start_registry());
    let output = fixture.run(&format!("{consume} -K |"));
    let message = error_line(&output);
    assert_eq!(
        output.stdout, b"[1.10]|{\"c\":\"BLUE\"}\nk|plain\n",
        "{message}"
    );
    assert!(
        message.contains("offset 2: cannot decode the key with schema 9"),
        "{message}"
    );
    assert!(
        message.contains("404") && !message.contains("hunter2"),
        "{message}"
    );
    assert_eq!(
        fixture.run_ok(&format!("{consume} -s value=avro")),
        "last\n"
    );
}

#[test]
fn a_header_can_name_the_schema() {
    let fixture = Fixture::new("schemas-header");
    for id in ["\u{1}0123456789abcdef", "\u{1}short"] {
        let headers = [json!({ "key": "__value_schema_id", "value": id })];
        let record = json!({ "value": "\u{2}", "headers": headers });
        fixture.produce("t -f json", format!("{record}\n").as_bytes());
    }
    let output = fixture.run(&format!("consume t -e -r {}", start_registry()));
    assert_eq!(output.stdout, b"{\"c\":\"BLUE\"}\n");
    assert!(error_line(&output).contains("__value_schema_id has no schema ID"));
}
