//! The commands that only earlier cluster versions propose.

use ciqadamq_core::{Address, ExchangeName};

use super::distribution::{Leg, distribute};
use super::recipients::session_recipients;
use crate::amqp::{Entering, ExchangeRoute};
use crate::apply::{Apply, Outcome};
use crate::store::Quota;
use crate::{Message, amqp};

pub(super) fn publish_by_key(
    cx: &mut Apply<'_>,
    message: &Message,
    (key, is_direct): (&str, bool),
    entering: Entering<'_>,
) -> Outcome {
    let mut matches = session_recipients(cx, message, entering.reaches_sessions)?;
    let entering = Entering { is_refusable: true, ..entering };
    if !cx.data.rules.routes_through_exchanges {
        matches.queues = amqp::queues_without_exchanges(cx, key, is_direct);
        return distribute(cx, Quota::Client, None, &mut [Leg::new(message, matches, entering)]);
    }
    // It was proposed before the upgrade.
    let address = Address::new(if is_direct { ExchangeName::Default } else { ExchangeName::Mqtt }, key);
    let reach = cx.index.reach(&address, true);
    let route = ExchangeRoute { address: &address, reach: &reach, body_bytes: None, priority: 0 };
    matches.queues = reach.queues.keys().copied().collect();
    let entering = Entering { route: Some(&route), ..entering };
    distribute(cx, Quota::Client, None, &mut [Leg::new(message, matches, entering)])
}
