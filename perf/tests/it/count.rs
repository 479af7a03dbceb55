//! Instructions of repeatable work.

use crate::support::Lab;

const COUNT: &[&str] = &["--scenarios", "work", "--format", "json"];

#[test]
fn three_percent_more_instructions_are_worse_and_the_function_is_named() {
    let lab = Lab::new("instructions");
    lab.commit("103");
    let told = lab.compare("HEAD~1", "HEAD", COUNT);
    assert_eq!(told.code, Some(1), "{told:?}");
    let scenario = told.scenario();
    assert_eq!(scenario["verdict"], "worse");
    assert_eq!(scenario["functions"][0]["function"], "work");
}

#[test]
fn work_that_only_the_head_can_do_is_new() {
    let lab = Lab::new("new");
    // The first commit lacks the script that the scenario runs.
    lab.write(
        "perf.toml",
        &Lab::config().replace("{build}/work.sh", "{build}/work.sh2"),
    );
    let config = Lab::config().replace("\"work.sh\"", "\"work.sh\", \"new.sh\"");
    lab.write(
        "perf.toml",
        &config.replace("{build}/work.sh", "{build}/new.sh"),
    );
    lab.write("new.sh", "echo 5");
    lab.commit("100");
    let told = lab.compare("HEAD~1", "HEAD", COUNT);
    assert_eq!(told.code, Some(0), "{told:?}");
    let scenario = told.scenario();
    assert_eq!(scenario["verdict"], "new");
    assert!(scenario["notes"][0].as_str().unwrap().contains("new.sh"));
    // It is an error if the head cannot run a scenario that the base can.
    let told = lab.compare("HEAD", "HEAD~1", COUNT);
    assert_eq!(told.code, Some(2), "{told:?}");
}
