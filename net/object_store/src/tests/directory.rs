//! The directory backend, and the settings.

use std::fs::File;
use std::os::unix::fs::MetadataExt as _;
use std::time::SystemTime;

use types::ByteCount;

use super::support::{delete, get, list, put, settings};
use crate::client::Client;
use crate::{Cause, Error, Listing, Range, Response, Settings, probe};

fn listed(client: &Client, prefix: &str, listing: Listing) -> Vec<String> {
    let (mut names, mut token) = (Vec::new(), None);
    loop {
        let Ok(Response::Page(page)) = client.execute(&list(prefix, listing, token.as_deref()))
        else {
            panic!("the listing has failed");
        };
        names.extend(page.names);
        token = page.next;
        if token.is_none() {
            return names;
        }
    }
}

#[test]
fn a_directory_lists_in_pages_and_is_empty_after_the_last_deletion() {
    let root = tempfile::tempdir().unwrap();
    let abandoned = File::create(root.path().join(".upload-1")).unwrap();
    abandoned.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    let settings = Settings::Directory(root.path().to_owned());
    let client = Client::new(&settings);
    let keys = [
        "c/a-/1", "c/a/0/1", "c/a/0/2", "c/a/0/3", "c/a/1/1", "c/b/1", "c/d/1", "c/e",
    ];
    for key in keys.iter().rev() {
        client.execute(&put(key, &["ab", "", "cde"])).unwrap();
    }
    let mode = root.path().join("c/e").metadata().unwrap().mode();
    assert_eq!(
        mode & 0o777 & !0o640,
        0,
        "objects are as private as segments"
    );
    assert_eq!(listed(&client, "c/", Listing::Keys), keys);
    assert_eq!(
        listed(&client, "c/", Listing::Prefixes),
        ["c/a-/", "c/a/", "c/b/", "c/d/"]
    );
    assert_eq!(listed(&client, "c/none/0/", Listing::Keys), [""; 0]);
    let at = |position, size| Range::At { position, size };
    for (range, wanted) in [
        (at(1, 2), "bc"),
        (at(3, 9), "de"),
        (at(9, 1), ""),
        (Range::Last(9), "abcde"),
    ] {
        assert_eq!(
            client.execute(&get("c/e", range)),
            Ok(Response::Bytes(wanted.into()))
        );
    }
    for key in keys.iter().flat_map(|it| [it, it]) {
        client.execute(&delete(key)).unwrap();
    }
    assert_eq!(
        client.execute(&get("c/e", Range::Last(1))),
        Err(Error::Missing)
    );
    assert_eq!(probe(&settings, ByteCount::mib(1)), Ok(None));
    assert_eq!(root.path().read_dir().unwrap().count(), 0);
}

#[test]
fn nothing_is_written_outside_the_root_or_below_a_missing_mount_point() {
    let outer = tempfile::tempdir().unwrap();
    let cause = |root: &str, key: &str| {
        let client = Client::new(&Settings::Directory(outer.path().join(root)));
        client.execute(&put(key, &["x"])).unwrap_err().cause()
    };
    let absolute = outer.path().join("escaped");
    for key in ["../escaped", "a/../../escaped", absolute.to_str().unwrap()] {
        assert_eq!(cause("root", key), Some(Cause::Rejected));
    }
    assert_eq!(cause("unmounted/root", "a"), Some(Cause::Directory));
    assert_eq!(outer.path().read_dir().unwrap().count(), 0);
}

#[test]
fn an_unmounted_store_is_an_outage_and_gets_nothing_below_its_mount_point() {
    for root in ["mount", "mount/riverrun"] {
        let outer = tempfile::tempdir().unwrap();
        let [point, volume] = ["mount", "volume"].map(|it| outer.path().join(it));
        let open = || Client::new(&Settings::Directory(outer.path().join(root)));
        let (controller, other) = (open(), open());
        std::fs::create_dir(&point).unwrap();
        controller.execute(&put("c/claims/1", &[])).unwrap();
        controller.execute(&put("c/tiers/t/0/1", &["x"])).unwrap();
        let absent = || get("c/tiers/t/0/2", Range::Last(1));
        assert_eq!(other.execute(&absent()), Err(Error::Missing));

        std::fs::rename(&point, &volume).unwrap();
        std::fs::create_dir(&point).unwrap();
        for (client, request) in [
            (&open(), put("c/tiers/t/0/2", &["x"])),
            (&open(), absent()),
            (&open(), delete("c/tiers/t/0/1")),
            (&open(), list("c/tiers/t/0/", Listing::Keys, None)),
            (&controller, put("c/claims/2", &[])),
        ] {
            let cause = client.execute(&request).unwrap_err().cause();
            assert_eq!(cause, Some(Cause::Directory), "{request:?}");
        }
        assert_eq!(listed(&other, "c/claims/", Listing::Keys), [""; 0]);
        // A full disk would take any other error for an outage, and delete its last copies.
        let claim = get("c/claims/1", Range::Last(1));
        assert_eq!(other.execute(&claim), Err(Error::Missing));

        // This fails unless the mount point is still empty.
        std::fs::rename(&volume, &point).unwrap();
        other.execute(&put("c/tiers/t/0/2", &["y"])).unwrap();
        assert_eq!(other.execute(&absent()), Ok(Response::Bytes("y".into())));
    }
}

#[test]
fn settings_lead_to_one_address_or_name_the_wrong_key() {
    for (lines, wanted) in [
        ("", Ok("/data/remote")),
        ("url=file:///mnt/a", Ok("/mnt/a")),
        (
            "url=s3://b region=eu-west-1",
            Ok("https://b.s3.eu-west-1.amazonaws.com/"),
        ),
        (
            "url=s3://b.c/p/q/ region=cn-north-1",
            Ok("https://s3.cn-north-1.amazonaws.com.cn/b.c/p/q/"),
        ),
        (
            "url=s3://b/p region=r endpoint=http://[::1]:9/",
            Ok("http://[::1]:9/b/p/"),
        ),
        (
            "url=s3://b region=r endpoint=https://store",
            Ok("https://store/b/"),
        ),
        ("url=file://relative", Err("url")),
        ("url=gs://b", Err("url")),
        ("url=s3:// region=r", Err("url")),
        ("url=s3://b/../p region=r", Err("url")),
        ("url=s3://b", Err("region")),
        ("region=r", Err("region")),
        ("url=s3://b region=r endpoint=store:9000", Err("endpoint")),
        (
            "url=s3://b region=r endpoint=http://store:99999",
            Err("endpoint"),
        ),
        (
            "url=s3://b region=r endpoint=http://key:secret@store",
            Err("endpoint"),
        ),
        (
            "url=s3://b region=r credentials.source=container credentials.file=f",
            Err("credentials.file"),
        ),
    ] {
        let parsed = settings(&lines.split(' ').collect::<Vec<_>>());
        let found = parsed
            .map(|it| it.to_string())
            .map_err(|it| &it.key["remote.storage.".len()..]);
        assert_eq!(found, wanted.map(str::to_owned), "{lines}");
    }
}

#[test]
fn the_style_of_addresses_and_a_proxy_can_be_chosen() {
    for (lines, wanted) in [
        ("addressing=path", Ok("https://s3.r.amazonaws.com/b/")),
        ("addressing=auto endpoint=https://s:9", Ok("https://s:9/b/")),
        (
            "addressing=Virtual endpoint=https://s:9/",
            Ok("https://b.s:9/"),
        ),
        (
            "addressing=virtual endpoint=http://[::1]",
            Err("addressing"),
        ),
        ("addressing=other", Err("addressing")),
        ("endpoint=http://s proxy=http://u:p@p:1/", Ok("http://s/b/")),
        ("proxy=p:1", Err("proxy")),
        ("proxy=socks5://p:1", Err("proxy")),
        ("proxy=http://p:99999", Err("proxy")),
        ("proxy=http://u:1/2@p:1", Err("proxy")),
    ] {
        let all = lines.split(' ').chain(["url=s3://b", "region=r"]);
        let found = settings(&all.collect::<Vec<_>>())
            .map(|it| it.to_string())
            .map_err(|it| &it.key["remote.storage.".len()..]);
        assert_eq!(found, wanted.map(str::to_owned), "{lines}");
    }
}
