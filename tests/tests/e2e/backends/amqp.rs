//! AMQP 0-9-1 backends beside MQTT devices.
//!
//! The cases in [`SHARED_CASES`] describe RabbitMQ's behaviour. `cargo xtask rabbitmq` also runs them against RabbitMQ.

/// Makes a test with a broker of its own from each of these functions, and lists them in `CASES`.
macro_rules! shared_cases {
    ($($case:ident),+ $(,)?) => {
        pub const CASES: &[crate::backends::amqp::Case] = &[$((stringify!($case), $case)),+];

        mod shared {
            $(
                #[test]
                fn $case() {
                    let (_broker, site) = ciqadamq_tests::rabbitmq::Site::start(ciqadamq_tests::rabbitmq::rabbitmq_defaults());
                    super::$case(&site);
                }
            )+
        }
    };
}

/// Like `shared_cases!`, but makes one test that runs all the functions against one broker.
macro_rules! shared_story {
    ($test:ident: $($case:ident),+ $(,)?) => {
        pub const CASES: &[crate::backends::amqp::Case] = &[$((stringify!($case), $case)),+];

        #[test]
        fn $test() {
            let (_broker, site) = ciqadamq_tests::rabbitmq::Site::start(ciqadamq_tests::rabbitmq::rabbitmq_defaults());
            for (name, case) in CASES {
                println!("{name}");
                case(&site);
            }
        }
    };
}

mod broker_headers;
mod chains;
mod consumers;
mod dead_letters;
mod delivery;
#[cfg(unix)]
mod durability;
mod errors;
mod event_keys;
mod exchanges;
#[cfg(unix)]
mod failover;
mod frames;
mod libraries;
#[cfg(unix)]
mod listener;
mod native_users;
mod on_rabbitmq;
mod permissions;
mod policies;
mod priorities;
mod properties;
mod queue_limits;
mod queues;
mod rabbitmq_3;
mod replies;
mod retries;
mod routing;
mod settings;

use ciqadamq_tests::rabbitmq::Site;

/// A case and its name.
pub type Case = (&'static str, fn(&Site));

const SHARED_CASES: [&[Case]; 15] = [
    routing::CASES,
    properties::CASES,
    delivery::CASES,
    queues::CASES,
    queue_limits::CASES,
    errors::CASES,
    permissions::CASES,
    exchanges::CASES,
    dead_letters::CASES,
    replies::CASES,
    consumers::CASES,
    priorities::CASES,
    policies::CASES,
    retries::CASES,
    libraries::CASES,
];
