//! Tests of the admin port: metrics, health and readiness.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use crate::support::admin::{get, sample};
use crate::support::librdkafka::Producer;
use crate::support::{Node, Scratch};

#[test]
fn metrics_reflect_produced_records() {
    let scratch = Scratch::new("metrics");
    let broker = Node::dev(scratch.path()).admin().start();
    let producer = Producer::new(&broker.bootstrap(), &[]);
    for number in 0..100 {
        producer.send("counted", 0, number, b"hello");
    }
    producer.flush();
    let (status, page) = get(broker.admin(), "/metrics");
    assert_eq!(status, 200);
    assert!(sample(&page, "riverrun_requests_total{api=\"Produce\"}") >= 1.0);
    assert!(sample(&page, "riverrun_request_seconds_count{api=\"Produce\"}") >= 1.0);
    let disk = "riverrun_request_phase_seconds_sum{api=\"Produce\",phase=\"disk\"}";
    assert!(sample(&page, disk) > 0.0);
    assert!(sample(&page, "riverrun_shard_turn_seconds_count{") >= 1.0);
    assert!(sample(&page, "riverrun_cpu_steal_seconds_total") >= 0.0);
    let watermark = "riverrun_high_watermark{topic=\"counted\",partition=\"0\"}";
    assert_eq!(sample(&page, watermark).to_bits(), 100_f64.to_bits());
    assert!(sample(&page, "riverrun_memory_resident_bytes") > 1e6);
    assert!(sample(&page, "process_cpu_seconds_total") > 0.0);
    assert!(sample(&page, "process_open_fds") < sample(&page, "process_max_fds"));
    assert!(
        sample(&page, "riverrun_disk_free_bytes{") < sample(&page, "riverrun_disk_size_bytes{")
    );
    let received = sample(
        &page,
        "riverrun_topic_received_bytes_total{topic=\"counted\"}",
    );
    // Each record has a 5-byte value, and each batch has a 61-byte header.
    assert!((561.0..100.0 * 80.0).contains(&received), "{received}");
    assert_eq!(
        sample(&page, "riverrun_controller_active").to_bits(),
        1_f64.to_bits()
    );
    let rounds: f64 = page
        .lines()
        .filter(|line| line.starts_with("riverrun_journal_rounds_total{"))
        .filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok())
        .sum();
    assert!(rounds >= 1.0, "{page}");
    let (status, kafka_page) = get(broker.admin(), "/metrics/kafka");
    assert_eq!(status, 200);
    let offset = "kafka_topic_partition_current_offset{topic=\"counted\",partition=\"0\"}";
    assert_eq!(sample(&kafka_page, offset).to_bits(), 100_f64.to_bits());
    // Every sample belongs to a family with a TYPE line.
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let name = line.split(['{', ' ']).next().unwrap();
        let base = name
            .trim_end_matches("_bucket")
            .trim_end_matches("_sum")
            .trim_end_matches("_count");
        let typed = |family: &str| page.contains(&format!("# TYPE {family} "));
        assert!(typed(name) || typed(base), "{name} has no type");
    }
}

#[test]
fn histograms_keep_their_bounds_and_have_fine_ones_on_request() {
    let scratch = Scratch::new("buckets");
    let broker = Node::dev(scratch.path()).admin().start();
    let producer = Producer::new(&broker.bootstrap(), &[]);
    producer.send("timed", 0, 0, b"x");
    producer.flush();
    let name = "riverrun_request_seconds";
    let buckets = |page: &str| -> Vec<(f64, u64)> {
        let start = format!("{name}_bucket{{api=\"Produce\",le=\"");
        let rows = page
            .lines()
            .filter_map(|it| it.strip_prefix(&start)?.split_once("\"} "));
        rows.map(|it| (it.0.parse().unwrap(), it.1.parse().unwrap()))
            .collect()
    };
    let fixed = buckets(&get(broker.admin(), "/metrics").1);
    let mut wanted: Vec<u32> = (0..25)
        .map(|it| 1 << it)
        .chain((6..16).map(|it| 3 << it))
        .collect();
    wanted.sort_unstable();
    let wanted = wanted.into_iter().map(f64::from).chain([f64::INFINITY]);
    assert!(
        fixed.iter().map(|it| (it.0 * 1e6).round()).eq(wanted),
        "{fixed:?}"
    );

    let path = format!("/metrics?samples=fine_buckets,{name}_bucket");
    let (_, page) = get(broker.admin(), &path);
    assert!(
        page.lines()
            .all(|it| it.starts_with(&format!("{name}_bucket{{"))),
        "{page}"
    );
    let fine = buckets(&page);
    let is_narrow = |it: &[(f64, u64)]| it[1].1 == it[0].1 || it[1].0 < it[0].0 * 1.126;
    assert!(
        fine[0].1 == 0 && fine[1].1 > 0 && fine.windows(2).all(is_narrow),
        "{fine:?}"
    );

    let live: serde_json::Value =
        serde_json::from_str(&get(broker.admin(), "/api/live").1).unwrap();
    let counts = live["apis"]["Produce"]["latencies"].as_array().unwrap();
    assert_eq!(counts.len(), 26);
    for (end, count) in fixed {
        let below = fine.iter().rfind(|it| it.0 <= end);
        assert_eq!(below.map_or(0, |it| it.1), count, "{end} in {fine:?}");
    }
}

#[test]
fn health_and_readiness_endpoints_respond() {
    let scratch = Scratch::new("health");
    let broker = Node::dev(scratch.path()).admin().start();
    assert_eq!(get(broker.admin(), "/healthz"), (200, "ok\n".to_owned()));
    // The producer's Metadata request waits until the node is ready.
    let producer = Producer::new(&broker.bootstrap(), &[]);
    producer.send("x", 0, 0, b"x");
    producer.flush();
    assert_eq!(get(broker.admin(), "/readyz").0, 200);
    assert_eq!(get(broker.admin(), "/livez"), (200, "alive\n".to_owned()));
    assert_eq!(get(broker.admin(), "/nothing").0, 404);
}

/// Sends a raw request and returns the whole response.
fn send_raw(address: SocketAddr, request: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).expect("the admin port accepts");
    stream.write_all(request).unwrap();
    let mut text = String::new();
    stream
        .read_to_string(&mut text)
        .expect("a response, then EOF");
    text
}

#[test]
fn other_methods_and_malformed_requests_get_a_complete_response() {
    let scratch = Scratch::new("http");
    let broker = Node::dev(scratch.path()).admin().start();
    let admin = broker.admin();
    let whole = send_raw(admin, b"GET /healthz HTTP/1.1\r\nhost: a\r\n\r\n");
    let head = send_raw(admin, b"HEAD /healthz HTTP/1.1\r\nhost: a\r\n\r\n");
    assert_eq!(whole, format!("{head}ok\n"));
    assert!(head.contains("content-length: 3\r\n"), "{head}");
    // The server does not read the body, but the client must still get the response.
    let body = "x".repeat(100_000);
    let post = format!("POST /metrics HTTP/1.1\r\ncontent-length: 100000\r\n\r\n{body}");
    let refused = send_raw(admin, post.as_bytes());
    assert!(refused.starts_with("HTTP/1.1 405 "), "{refused}");
    assert!(refused.contains("allow: GET, HEAD\r\n"), "{refused}");
    let cookies = format!("GET / HTTP/1.1\r\ncookie: {}", "x".repeat(20_000));
    assert!(send_raw(admin, cookies.as_bytes()).starts_with("HTTP/1.1 431 "));
    // A Kafka client that connects to the wrong port.
    let refused = send_raw(admin, b"\0\0\0\x0a\0\x12\0\0\0\0\0\0\xff\xff");
    assert!(refused.starts_with("HTTP/1.1 400 "), "{refused}");
}
