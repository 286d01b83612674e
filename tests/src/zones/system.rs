//! Linux's calls for namespaces, tun devices and precise waits.

use std::ffi::{CStr, CString};
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{io, mem, process, ptr};

/// The network namespace of the calling thread. It exists for as long as the file is open.
pub fn namespace() -> io::Result<File> {
    File::open("/proc/thread-self/ns/net")
}

/// The path by which another process opens a namespace.
pub fn path(namespace: &File) -> String {
    format!("/proc/{}/fd/{}", process::id(), namespace.as_raw_fd())
}

/// Moves the calling thread to a new network namespace.
pub fn enter_new() -> io::Result<()> {
    // SAFETY: the call takes no pointer, and affects only this thread.
    check(unsafe { libc::unshare(libc::CLONE_NEWNET) })
}

/// Moves the calling thread to this network namespace.
pub fn enter(namespace: &File) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and affects only this thread.
    check(unsafe { libc::setns(namespace.as_raw_fd(), libc::CLONE_NEWNET) })
}

/// Gives the process a mount namespace in which the first path of each pair covers the second. A relative path begins
/// at the working directory of the process.
pub fn bind_mounts(command: &mut Command, mounts: &[(PathBuf, PathBuf)]) {
    let text = |path: &Path| CString::new(path.as_os_str().as_bytes()).unwrap();
    let mounts: Vec<_> = mounts.iter().map(|(source, target)| (text(source), text(target))).collect();
    let enter = move || {
        // SAFETY: the call takes no pointer, and affects only the new process.
        check(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;
        // Otherwise the mounts could propagate to the machine's own namespace.
        mount(c"none", c"/", libc::MS_REC | libc::MS_PRIVATE)?;
        mounts.iter().try_for_each(|(source, target)| mount(source, target, libc::MS_BIND))
    };
    // SAFETY: the closure makes only system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(enter) };
}

/// Creates a device in the thread's namespace. Each read or write of the file is one IP packet.
pub fn open_tun(name: &str) -> io::Result<File> {
    let device = File::options().read(true).write(true).open("/dev/net/tun")?;
    // SAFETY: all zeros are a valid value of this C structure.
    let mut request = unsafe { mem::zeroed::<libc::ifreq>() };
    for (place, byte) in request.ifr_name.iter_mut().zip(name.bytes()) {
        *place = byte as libc::c_char;
    }
    request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
    // SAFETY: the pointer refers to a live local of the type that this request takes.
    check(unsafe { libc::ioctl(device.as_raw_fd(), libc::TUNSETIFF, &raw mut request) })?;
    Ok(device)
}

/// Waits at most `timeout` until a file has input, and returns the indexes of those that have.
pub fn readable(files: &[&File], timeout: Duration) -> io::Result<impl Iterator<Item = usize> + use<>> {
    let poll = |file: &&File| libc::pollfd { fd: file.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    let mut polls: Vec<_> = files.iter().map(poll).collect();
    let timeout = libc::timespec { tv_sec: timeout.as_secs() as _, tv_nsec: timeout.subsec_nanos() as _ };
    // SAFETY: the pointers refer to live locals, and the length is that of the vector.
    let result = check(unsafe { libc::ppoll(polls.as_mut_ptr(), polls.len() as _, &timeout, ptr::null()) });
    result.or_else(|error| if error.kind() == io::ErrorKind::Interrupted { Ok(()) } else { Err(error) })?;
    Ok(polls.into_iter().enumerate().filter(|(_, poll)| poll.revents != 0).map(|(index, _)| index))
}

/// Gives the calling thread exact timers and a real-time priority, because a real network does not wait for a core.
pub fn make_punctual() {
    // A system may refuse either. The measured round trip then shows the effect.
    // SAFETY: all zeros are a valid `sched_param`, the pointer refers to it, and both calls affect only this thread.
    unsafe {
        libc::prctl(libc::PR_SET_TIMERSLACK, 1_usize);
        let mut priority = mem::zeroed::<libc::sched_param>();
        priority.sched_priority = 1;
        libc::pthread_setschedparam(libc::pthread_self(), libc::SCHED_FIFO, &priority);
    }
}

fn mount(source: &CStr, target: &CStr, flags: libc::c_ulong) -> io::Result<()> {
    // SAFETY: both strings outlive the call, which allows a null type and null data.
    check(unsafe { libc::mount(source.as_ptr(), target.as_ptr(), ptr::null(), flags, ptr::null()) })
}

fn check(result: libc::c_int) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
