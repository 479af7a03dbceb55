//! Tests of how a shard shares its core.

use super::support::on_shard;

#[test]
fn helper_threads_have_a_lower_priority_than_their_shard() {
    fn nice() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").unwrap();
        let mut fields = stat.rsplit_once(')').unwrap().1.split_whitespace();
        fields.nth(16).unwrap().parse().unwrap()
    }

    on_shard("priorities", |_| async {
        let own = nice();
        for _ in 0..4 {
            assert_eq!(crate::offload(nice).await, (own + 5).min(19));
            assert_eq!(crate::in_background(nice).await, (own + 10).min(19));
        }
        assert_eq!(nice(), own);
    });
}
