//! A network namespace for one test.

use crate::programs::run;

/// Runs a test on a thread that sees only a new loopback interface, as do the processes that it starts.
pub fn in_namespace(test: fn()) {
    let thread = std::thread::spawn(move || {
        // SAFETY: the call takes no pointer, and affects only this thread.
        let result = unsafe { libc::unshare(libc::CLONE_NEWNET) };
        assert_eq!(result, 0, "this test needs the right to create a network namespace");
        run("ip", "link set lo up");
        test();
    });
    thread.join().unwrap();
}
