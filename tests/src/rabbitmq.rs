//! What the tests of RabbitMQ's features share: the compatibility mode, definitions files, the management API and a
//! real RabbitMQ.

mod definitions;
mod management;
mod server;
mod site;

use std::net::SocketAddr;

use crate::mqtt::{Answer, Event, Packet, Publish, subscribe};
use crate::{Broker, BrokerOptions, Client, Cluster, Connect, Link, Outcome, Version, WAIT, free_addresses};

pub use self::definitions::{definitions, import, import_admin, try_import};
pub use self::management::Management;
pub use self::server::RabbitMq;
pub use self::site::{Site, rabbitmq_defaults};

/// The name of the administrator, who may do everything.
pub const ADMIN: &str = "provisioner";

/// Every generated user's password.
pub const PASSWORD: &str = "provisioner-pw";

/// The harness's defaults in the compatibility mode.
pub fn compatible() -> BrokerOptions {
    BrokerOptions::new().set("rabbitmq.compatible", true)
}

/// Starts a compatible broker with a management API and the user [`ADMIN`].
pub fn start() -> (Broker, Management) {
    let [addr] = free_addresses();
    let options = compatible().set("auth.brake_failures_per_user", 10);
    let broker = Broker::start(options.set("rabbitmq.management_addr", addr.to_string()));
    import_admin(&broker);
    (broker, Management(addr))
}

/// Like [`start`], with three nodes.
pub fn start_cluster() -> (Cluster, [Management; 3]) {
    let apis = free_addresses::<3>();
    let cluster =
        Cluster::start_lean(3, |n| compatible().set("rabbitmq.management_addr", apis[usize::from(n) - 1].to_string()));
    import_admin(&cluster[2]);
    (cluster, apis.map(Management))
}

/// The CONNECT of a generated user, for a clean MQTT 5 session.
pub fn login(name: &str, client_id: &str) -> Connect {
    Connect::new(Version::V5, Link::Tcp, client_id).login(name, PASSWORD)
}

/// Whether a broker allows `connect`, `subscribe` or `publish`. RabbitMQ disconnects on a refusal, so each call logs in.
pub fn allows(addr: SocketAddr, connect: &Connect, action: &str, topic: &str, qos: u8) -> bool {
    let answer = Client::connect(connect, addr);
    if !matches!(answer, Answer::Accepted(..)) {
        return false;
    }
    let mut client = answer.accepted().0;
    let is_allowed = match action {
        "connect" => true,
        "publish" if qos == 0 => {
            client.send_publish(&Publish::new(topic, "probe", 0));
            client.ping()
        }
        "publish" => matches!(client.publish(&Publish::new(topic, "probe", 1)), Outcome::Acked(..0x80)),
        _ => {
            client.send(&subscribe(connect.version, 1, &[(topic, qos)]));
            matches!(client.next(WAIT), Event::Packet(Packet::Suback { codes, .. }) if codes[0] < 0x80)
        }
    };
    if is_allowed {
        client.disconnect();
    }
    is_allowed
}
