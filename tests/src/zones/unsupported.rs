//! Takes the place of `system.rs` outside Linux, where zones cannot be created.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pub fn namespace() -> io::Result<File> {
    unsupported()
}

pub fn path(_: &File) -> String {
    String::new()
}

pub fn enter_new() -> io::Result<()> {
    unsupported()
}

pub fn enter(_: &File) -> io::Result<()> {
    unsupported()
}

pub fn bind_mounts(_: &mut Command, _: &[(PathBuf, PathBuf)]) {
    panic!("mount namespaces need Linux");
}

pub fn open_tun(_: &str) -> io::Result<File> {
    unsupported()
}

pub fn readable(_: &[&File], _: Duration) -> io::Result<Vec<usize>> {
    unsupported()
}

pub fn make_punctual() {}

fn unsupported<T>() -> io::Result<T> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "network namespaces need Linux"))
}
