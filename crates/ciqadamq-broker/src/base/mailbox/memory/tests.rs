use rmqtt::context::ServerContext;
use rmqtt::types::Id;

use super::*;

const BUDGET: usize = 40_000_000;
const PICTURE: PayloadKey = PayloadKey::InMemory(1);
const BYTES: u32 = 500_000;

/// A receiver that waits for [`PICTURE`], while another one holds the whole budget.
struct Waiting {
    memory: Memory,
    mailbox: Arc<Mailbox>,
}

impl Waiting {
    async fn new() -> Self {
        let scx = ServerContext::new().busy_check_enable(false).build().await;
        let [stalled, mailbox] = ["stalled", "reader"].map(|id| Mailbox::new(scx.clone(), Id::from(1, id.into())));
        let memory = Memory::new(IntGauge::new("buffered", "bytes").unwrap());
        memory.set_buffered(&stalled, BUDGET, Direction::Output);
        memory.limit_buffers(BUDGET);
        let waiting = Self { memory, mailbox: Arc::new(mailbox) };
        waiting.ask(PICTURE, BYTES);
        assert_eq!(waiting.bytes_max(), SMALL_BYTES as u32);
        waiting
    }

    fn ask(&self, key: PayloadKey, bytes: u32) {
        self.memory.wait_for_turn(Lane::Device, &self.mailbox, key, bytes);
    }

    /// Gives the claim a pass that was issued at this time, so that no test depends on its own speed.
    fn give_pass(&self, issued: Instant) {
        let request = Request { receiver: 0, bytes: BYTES as usize, waiting_since: issued };
        let pass = self.memory.passes.lock().issue(request, issued).unwrap();
        self.mailbox.with(|state| state.claim.as_mut().unwrap().pass = Some(pass));
    }

    fn bytes_max(&self) -> u32 {
        self.mailbox.with(|state| self.memory.message_bytes_max(Lane::Device, state))
    }

    fn take_signal(&self) -> bool {
        self.mailbox.with(|state| std::mem::take(&mut state.is_signalled))
    }
}

#[tokio::test]
async fn a_pass_covers_a_message_that_counts_for_more_once_it_is_read() {
    let waiting = Waiting::new().await;
    waiting.give_pass(Instant::now() + Duration::from_secs(3600));
    waiting.ask(PICTURE, BYTES + 300);
    assert!(waiting.take_signal());
    assert_eq!(waiting.bytes_max(), BYTES + 300);
}

#[tokio::test]
async fn a_receiver_whose_pass_has_expired_gets_another_for_the_message_that_it_needs() {
    for (key, bytes) in [(PICTURE, BYTES), (PayloadKey::InMemory(2), 2 * BYTES)] {
        let waiting = Waiting::new().await;
        waiting.give_pass(Instant::now() - Duration::from_secs(2));
        waiting.memory.limit_buffers(BUDGET);
        assert!(waiting.take_signal());

        waiting.ask(key, bytes);
        let asked = Instant::now();
        waiting.memory.limit_buffers(BUDGET);
        assert!(waiting.take_signal());
        let claim = waiting.mailbox.with(|state| state.claim.take()).unwrap();
        assert_eq!(claim.message_bytes, bytes);
        assert!(claim.pass.as_ref().unwrap().is_valid(asked));
    }
}

#[tokio::test]
async fn a_message_keeps_its_place_and_does_not_inherit_that_of_a_removed_one() {
    let waiting = Waiting::new().await;
    let place = || waiting.mailbox.with(|state| state.progress.waiting_since()).unwrap();
    let first = place();
    waiting.give_pass(Instant::now() - Duration::from_secs(2));
    waiting.ask(PICTURE, BYTES);
    assert_eq!(place(), first);
    waiting.ask(PayloadKey::InMemory(2), BYTES);
    assert!(place() > first);
}
