//! A real node whose disk file cannot be written.

use std::process::Command;

use crate::real::{capture, eventually, memring, start_node};

#[test]
fn a_lone_node_does_not_start_while_it_cannot_mark_its_closed_file_as_in_use() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("values").display().to_string();
    let disk = format!("{file}:64m");
    let arguments = ["--replicas", "1", "--name", "n1", "--disk", &disk];
    let value = "x".repeat(1000);
    let mut node = start_node(&arguments);
    eventually("it stores", || {
        (capture(&mut memring(&["set", "k", &value, "--server", &node.address])).0 == Some(0)).then_some(())
    });
    assert!(node.stop().expect("it ends").success());

    // A file size limit refuses writes of root too, which file permissions do not.
    let mut limited = Command::new("sh");
    limited.args(["-c", "trap '' XFSZ; ulimit -f 0; exec timeout 60 \"$0\" \"$@\"", env!("CARGO_BIN_EXE_memring")]);
    let (code, _, log) =
        capture(limited.args(["serve", "--port", "0", "--peer-port", "0", "--admin-port", "0"]).args(arguments));
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains(&format!("cannot mark the disk file {file} as in use")) && log.contains("delete it"), "{log}");

    let node = start_node(&arguments);
    eventually("the value is back", || {
        capture(&mut memring(&["get", "k", "--server", &node.address])).1.contains(&value).then_some(())
    });
}
