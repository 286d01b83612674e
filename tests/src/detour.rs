//! A TCP proxy that can silently stop forwarding, as a packet filter does.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Listens on its own port and forwards in both directions until it is dropped.
#[derive(Debug)]
pub struct Detour {
    /// The address that the proxy listens on.
    pub addr: SocketAddr,
    state: Arc<State>,
}

#[derive(Debug)]
struct State {
    target: Mutex<SocketAddr>,
    /// The bytes that may still pass, in both directions together.
    allowance: AtomicUsize,
    ended: AtomicBool,
}

impl Detour {
    /// Starts a proxy to `target`.
    pub fn to(target: SocketAddr) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let addr = listener.local_addr().unwrap();
        let state = Arc::new(State { target: target.into(), allowance: usize::MAX.into(), ended: false.into() });
        let shared = state.clone();
        thread::spawn(move || {
            for from in listener.incoming().map_while(Result::ok) {
                if shared.ended.load(Ordering::Acquire) {
                    return;
                }
                let target = *shared.target.lock().unwrap();
                let Ok(to) = TcpStream::connect(target) else { continue };
                let halves = [(from.try_clone().unwrap(), to.try_clone().unwrap()), (to, from)];
                for (from, to) in halves {
                    drop(to.set_nodelay(true));
                    let state = shared.clone();
                    thread::spawn(move || pass(from, to, &state));
                }
            }
        });
        Self { addr, state }
    }

    /// Where new connections go.
    pub fn target(&self) -> SocketAddr {
        *self.state.target.lock().unwrap()
    }

    /// Sends new connections to another address, as a change in the DNS does. The open ones stay.
    pub fn redirect(&self, target: SocketAddr) {
        *self.state.target.lock().unwrap() = target;
    }

    /// Stops forwarding, and leaves the connections open.
    pub fn close(&self) {
        self.close_after(0);
    }

    /// Like [`Self::close`], as soon as this many more bytes have passed. The last read may exceed them.
    pub fn close_after(&self, bytes: usize) {
        self.state.allowance.store(bytes, Ordering::Release);
    }

    /// Resumes forwarding, starting with the bytes that were held back.
    pub fn open(&self) {
        self.close_after(usize::MAX);
    }
}

impl Drop for Detour {
    fn drop(&mut self) {
        self.state.ended.store(true, Ordering::Release);
        // Wake the listener, which checks the flag only after accepting a connection.
        drop(TcpStream::connect(self.addr));
    }
}

fn pass(mut from: TcpStream, mut to: TcpStream, state: &State) {
    let mut buffer = [0; 16 * 1024];
    let ended = || state.ended.load(Ordering::Acquire);
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        let take = |allowance: usize| (allowance > 0).then(|| allowance.saturating_sub(len));
        while state.allowance.fetch_update(Ordering::AcqRel, Ordering::Acquire, take).is_err() && !ended() {
            thread::sleep(LOOK_EVERY);
        }
        if ended() || to.write_all(&buffer[..len]).is_err() {
            break;
        }
    }
    drop(to.shutdown(std::net::Shutdown::Both));
    drop(from.shutdown(std::net::Shutdown::Both));
}
