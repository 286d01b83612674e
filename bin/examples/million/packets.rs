//! The packets of MQTT 3.1.1 that the clients need. Reading allocates nothing.

pub const KEEP_ALIVE_SECS: u16 = 60;
pub const PINGREQ: [u8; 2] = [0xC0, 0];
/// The return code of a CONNACK after which a client tries again.
pub const SERVER_UNAVAILABLE: u8 = 3;
const PAYLOAD: [u8; 100] = [b'p'; 100];

/// A packet from the node.
#[derive(Debug)]
pub enum Packet {
    ConnAck { has_session: bool, code: u8 },
    SubAck { is_granted: bool },
    Publish { puback: Option<[u8; 4]> },
    PubAck,
    PingResp,
}

/// Asks for a persistent session.
pub fn connect(client_id: &str, username: &str, password: &str) -> Vec<u8> {
    const LEVEL_AND_FLAGS: [u8; 2] = [4, 0xC0];
    let login = [client_id, username, password].map(text).concat();
    frame(0x10, &[&text("MQTT"), &LEVEL_AND_FLAGS, &KEEP_ALIVE_SECS.to_be_bytes(), &login])
}

/// Asks for QoS 1.
pub fn subscribe(filters: &[&str]) -> Vec<u8> {
    let requests: Vec<u8> = filters.iter().flat_map(|filter| text(filter).into_iter().chain([1])).collect();
    frame(0x82, &[&[0, 1], &requests])
}

/// `number` counts the sender's messages, and gives the Packet Identifier.
pub fn publish(topic: &str, qos: u8, number: usize) -> Vec<u8> {
    let packet_id: [u8; 2] = ((number % usize::from(u16::MAX)) as u16 + 1).to_be_bytes();
    let packet_id: &[u8] = if qos > 0 { &packet_id } else { &[] };
    frame(0x30 | (qos << 1), &[&text(topic), packet_id, &PAYLOAD])
}

/// Takes the first packet from `bytes`. `None` if it is incomplete or of another type.
pub fn read(bytes: &mut &[u8]) -> Option<Packet> {
    let header = *bytes.split_off_first()?;
    let mut len = 0;
    for shift in [0, 7, 14, 21] {
        let digit = *bytes.split_off_first()?;
        len |= usize::from(digit & 0x7F) << shift;
        if digit < 0x80 {
            break;
        }
    }
    Some(match (header, bytes.split_off(..len)?) {
        (0x20, [flags, code]) => Packet::ConnAck { has_session: *flags == 1, code: *code },
        (0x30, _) => Packet::Publish { puback: None },
        (0x32 | 0x3A, [high, low, rest @ ..]) => {
            let topic_len: usize = u16::from_be_bytes([*high, *low]).into();
            let packet_id = rest.get(topic_len..topic_len + 2)?;
            Packet::Publish { puback: Some([0x40, 2, packet_id[0], packet_id[1]]) }
        }
        (0x40, _) => Packet::PubAck,
        (0x90, [_, _, codes @ ..]) => Packet::SubAck { is_granted: codes.iter().all(|code| *code == 1) },
        (0xD0, _) => Packet::PingResp,
        _ => return None,
    })
}

fn text(text: &str) -> Vec<u8> {
    [&(text.len() as u16).to_be_bytes()[..], text.as_bytes()].concat()
}

fn frame(header: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut len: usize = parts.iter().map(|part| part.len()).sum();
    let mut packet = vec![header];
    while len >= 0x80 {
        packet.push(len as u8 | 0x80);
        len >>= 7;
    }
    packet.push(len as u8);
    parts.iter().for_each(|part| packet.extend_from_slice(part));
    packet
}
