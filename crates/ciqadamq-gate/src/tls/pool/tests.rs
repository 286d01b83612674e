use std::collections::VecDeque;
use std::future::pending;
use std::hash::{BuildHasherDefault, DefaultHasher};
use std::net::Ipv4Addr;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::future::join_all;
use futures::poll;
use proptest::collection::vec;
use proptest::proptest;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpListener;

use super::queue::STEPS_PER_TURN;
use super::*;

/// A queue whose rounds have the same order in each run.
fn queue<T>() -> Queue<T, BuildHasherDefault<DefaultHasher>> {
    Queue::new()
}

fn address(number: u32) -> IpAddr {
    Ipv4Addr::from(number).into()
}

fn pool() -> (HandshakePool, IntGauge) {
    let waiting = IntGauge::new("waiting", "waiting").unwrap();
    (HandshakePool::start("test", Some(waiting.clone())), waiting)
}

proptest! {
    #[test]
    fn no_address_has_two_turns_while_another_waits(actions in vec((0..6u8, 0..5usize), 0..300)) {
        let mut queue = queue();
        let mut waiting = vec![Vec::new(); 5];
        let mut overtakers = vec![Vec::new(); 5];
        for (id, (action, host)) in actions.into_iter().enumerate() {
            match action {
                0..3 => waiting[host].push((id, queue.push(address(host as u32), 0, (host, id)))),
                3 => {
                    if let Some((id, ticket)) = waiting[host].pop() {
                        assert_eq!(queue.remove(ticket), Some((host, id)));
                        overtakers[host].clear();
                    }
                }
                _ if waiting.iter().all(Vec::is_empty) => assert_eq!(queue.pop(), None),
                _ => {
                    let (served, id) = queue.pop().unwrap();
                    let index = waiting[served].iter().position(|(other, _)| *other == id).unwrap();
                    waiting[served].remove(index);
                    overtakers[served].clear();
                    for other in (0..5).filter(|other| *other != served && !waiting[*other].is_empty()) {
                        assert!(!overtakers[other].contains(&served));
                        overtakers[other].push(served);
                    }
                }
            }
        }
    }
}

#[test]
fn a_begun_handshake_goes_first_unless_its_client_drips() {
    let mut queue = queue();
    queue.push(address(1), 0, "new");
    queue.push(address(1), STEPS_PER_TURN, "dripping");
    queue.push(address(1), 1, "begun");
    assert_eq!([(); 3].map(|()| queue.pop().unwrap()), ["begun", "new", "dripping"]);
}

#[test]
fn later_handshakes_of_an_address_do_not_starve_an_earlier_one() {
    let mut queue = queue();
    for _ in 0..10 {
        queue.push(address(1), 0, "earlier");
    }
    let served = (0..20).map(|_| {
        queue.push(address(1), 0, "later");
        queue.pop().unwrap()
    });
    assert_eq!(served.filter(|step| *step == "earlier").count(), 10);
}

/// In each tick, three clients arrive and one is served. In the order of arrival, 3 % of the signatures would be in time.
#[test]
fn lasting_overload_still_completes_handshakes() {
    const TICKS: u32 = 10_000;
    const PATIENCE: u32 = 200;
    const ROUND_TRIP: u32 = 10;
    for (addresses, percent_min) in [(1, 50), (20, 50), (u32::MAX, 90)] {
        let mut queue = queue();
        let mut clients = VecDeque::new();
        let mut completed = 0;
        for now in 0..TICKS {
            let deadline = now + PATIENCE;
            for number in 3 * now..3 * (now + 1) {
                clients.push_back((deadline, queue.push(address(number % addresses), 0, deadline)));
            }
            while let Some((_, ticket)) = clients.pop_front_if(|(deadline, _)| *deadline <= now) {
                queue.remove(ticket);
            }
            completed += u32::from(now + ROUND_TRIP < queue.pop().unwrap());
        }
        assert!(completed * 100 >= percent_min * TICKS, "{completed} from {addresses} addresses");
    }
}

#[test]
fn handshakes_get_a_quarter_of_a_busy_thread_in_short_slices() {
    let slices = [0, 12, 5000].map(|pause| slice_after(Duration::from_millis(pause)).as_millis());
    assert_eq!(slices, [1, 4, 10]);
}

/// The runtime is that of a node with one core. Each handshake makes more tasks ready than `yield_now` lets run.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn all_ready_tasks_run_between_two_slices() {
    const TASKS: usize = 150;
    let pool = Arc::new(pool().0);
    let ready = Arc::new(AtomicUsize::new(0));
    let mut connections = JoinSet::new();
    for number in 0..10 {
        let pool = pool.clone();
        let ready = ready.clone();
        let handshake = async move {
            let overtaken = ready.fetch_add(TASKS, Ordering::Relaxed);
            for ready in std::iter::repeat_n(ready, TASKS) {
                tokio::spawn(async move { ready.fetch_sub(1, Ordering::Relaxed) });
            }
            std::thread::sleep(SLICE_MAX);
            overtaken
        };
        connections.spawn(async move { pool.run_steps(address(number), handshake).await.unwrap() });
    }
    assert_eq!(connections.join_all().await, [0; 10]);
}

#[tokio::test]
async fn handshakes_that_wait_for_their_clients_hold_no_worker() {
    let (pool, waiting) = pool();
    let mut silent = join_all((0..20).map(|number| pool.run_steps(address(number), pending::<()>())));
    let (client, bytes) = oneshot::channel();
    let mut slow = pin!(pool.run_steps(address(0), bytes));
    assert!(poll!(&mut silent).is_pending() && poll!(&mut slow).is_pending());
    assert_eq!(waiting.get(), 21);
    while waiting.get() > 0 {
        yield_now().await;
        assert!(poll!(&mut silent).is_pending() && poll!(&mut slow).is_pending());
    }
    assert_eq!(pool.run_steps(address(0), async { "quick" }).await.unwrap(), "quick");
    client.send("slow").unwrap();
    assert_eq!(slow.await.unwrap(), Ok("slow"));
}

#[tokio::test]
async fn a_handshake_that_times_out_leaves_the_queue() {
    let (pool, waiting) = pool();
    let mut handshake = Box::pin(pool.run_steps(address(1), async {}));
    assert!(poll!(&mut handshake).is_pending());
    assert!(!pool.shared.queue.lock().is_empty());
    drop(handshake);
    assert!(pool.shared.queue.lock().is_empty());
    assert_eq!(waiting.get(), 0);
}

#[tokio::test]
async fn nothing_is_computed_for_a_client_that_has_left() {
    let (pool, _) = pool();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    for has_left in [false, true] {
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (socket, peer) = listener.accept().await.unwrap();
        client.write_all(b"hello").await.unwrap();
        socket.readable().await.unwrap();
        if has_left {
            drop(client);
            while !is_closed(&socket) {
                yield_now().await;
            }
        }
        assert_eq!(pool.run(peer.ip(), socket, |_| async { Ok(()) }).await.is_err(), has_left);
    }
}

#[tokio::test]
async fn a_panic_ends_only_its_own_handshake() {
    let (pool, _) = pool();
    let faulty = poll_fn(|_| -> Poll<()> { panic!("a fault in the TLS library") });
    assert!(pool.run_steps(address(1), faulty).await.is_err());
    assert!(pool.run_steps(address(1), async {}).await.is_ok());
}
