//! Whatever is salvaged is the exact tree of some zxid, and that zxid is as late as the files
//! allow.

use super::*;

#[test]
fn longest_history_is_salvaged_and_no_file_changes() {
    let server = Server::with_logs(&[&[1, 2], &[3, 4], &[5, 6], &[E1 + 1]]);
    server.open().snapshot(2, 2);
    server.open().checkpoint(4);
    assert!(View::salvage(&server.config).unwrap().salvaged.is_none());
    let reaches = |last: i64| {
        let before = server.contents();
        let view = View::salvage(&server.config).unwrap();
        assert_eq!(viewed(&view), Vec::from_iter(1..=last));
        let text = view.salvaged.unwrap().to_string();
        assert!(text.contains(&format!("up to zxid 0x{last}")), "{text}");
        assert!(text.contains("had reached zxid 0x100000001"), "{text}");
        assert!(server.contents() == before);
    };
    flip_entry(&server.file("log.5"), 6);
    reaches(5);
    // The state bridges this gap.
    flip_entry(&server.file("log.3"), 4);
    reaches(5);
    delete(&server.file("log.5"));
    reaches(4);
    flip(&server.state_file(".sst"), 9);
    reaches(3);
    flip_entry(&server.file("log.1"), 2);
    reaches(3);
    flip(&server.file("snapshot.2"), 100);
    reaches(1);
    delete(&server.file(""));
    reaches(0);
}

#[test]
fn log_of_another_history_does_not_continue_the_state() {
    let server = Server::with_logs(&[&[1, 2]]);
    server.open().checkpoint(2);
    let other = Server::with_logs(&[&[1]]);
    other.open().append_sized([2, 3], 1).unwrap();
    delete(&server.file("log.1"));
    fs::rename(other.file("log.2"), server.file("log.2")).unwrap();
    assert_eq!(salvaged(&server.config), [1, 2]);
}
