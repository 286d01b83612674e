//! The records of an open TLS connection, however they are cut, delayed or damaged.

use std::io::{ErrorKind, Write as _};

use ciqadamq_gate::{Accepted, Transport};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use super::support::{CONNECT, Site, read, read_to_end, send, soon};
use super::tls::Files;

async fn open() -> (Site, TlsStream<TcpStream>, Accepted) {
    let files = Files::new();
    let site = files.site(Transport::Tls, false);
    let mut client = files.secure(site.connect().await, None).await.unwrap();
    send(&mut client, CONNECT).await;
    let server = site.client().await;
    (site, client, server)
}

/// Encrypts `data`, and leaves it to the test to send the records.
fn records_of(client: &mut TlsStream<TcpStream>, data: &[u8]) -> Vec<u8> {
    let (tls, mut records) = (client.get_mut().1, Vec::new());
    tls.writer().write_all(data).unwrap();
    while tls.wants_write() {
        tls.write_tls(&mut records).unwrap();
    }
    records
}

fn pattern(len: usize) -> Vec<u8> {
    (0..=250).cycle().take(len).collect()
}

#[tokio::test]
async fn a_reader_with_a_small_buffer_gets_all_data_before_the_end() {
    let (_site, mut client, mut server) = open().await;
    let data = pattern(40_000);
    send(&mut client, &data).await;
    client.shutdown().await.unwrap();
    for piece in data.chunks(7) {
        assert_eq!(read(&mut server.stream, piece.len()).await, piece);
    }
    assert_eq!(read_to_end(&mut server.stream).await, b"");
}

#[tokio::test]
async fn the_server_writes_while_half_a_record_has_arrived() {
    let (_site, mut client, mut server) = open().await;
    let (first, second) = (records_of(&mut client, b"first"), records_of(&mut client, b"second"));
    send(client.get_mut().0, &[&first, &second[..9]].concat()).await;
    assert_eq!(read(&mut server.stream, 5).await, b"first");
    send(&mut server.stream, b"\xd0\0").await;
    assert_eq!(read(&mut client, 2).await, b"\xd0\0");
    send(client.get_mut().0, &second[9..]).await;
    assert_eq!(read(&mut server.stream, 6).await, b"second");
}

#[tokio::test]
async fn a_damaged_record_fails_after_the_data_before_it_and_the_client_is_told() {
    let (_site, mut client, mut server) = open().await;
    let (good, mut damaged) = (records_of(&mut client, b"good"), records_of(&mut client, b"damaged"));
    damaged[8] ^= 1;
    send(client.get_mut().0, &[good, damaged].concat()).await;
    assert_eq!(read(&mut server.stream, 4).await, b"good");
    for _ in 0..2 {
        assert_eq!(soon(server.stream.read_u8()).await.unwrap_err().kind(), ErrorKind::InvalidData);
    }
    assert!(server.stream.write_all(b"\xd0\0").await.is_err());
    let alert = soon(client.read_u8()).await.unwrap_err().to_string();
    assert!(alert.contains("BadRecordMac"), "{alert}");
}

#[tokio::test]
async fn a_client_can_replace_the_keys() {
    let (_site, mut client, mut server) = open().await;
    for _ in 0..3 {
        client.get_mut().1.refresh_traffic_keys().unwrap();
        send(&mut client, b"\xc0\0").await;
        assert_eq!(read(&mut server.stream, 2).await, b"\xc0\0");
        send(&mut server.stream, b"\xd0\0").await;
        assert_eq!(read(&mut client, 2).await, b"\xd0\0");
    }
}

#[tokio::test]
async fn a_client_that_has_closed_its_side_still_gets_its_responses() {
    let (_site, mut client, mut server) = open().await;
    client.shutdown().await.unwrap();
    assert_eq!(read_to_end(&mut server.stream).await, b"");
    send(&mut server.stream, b"\xd0\0").await;
    server.stream.shutdown().await.unwrap();
    let mut last = Vec::new();
    soon(client.read_to_end(&mut last)).await.unwrap();
    assert_eq!(last, b"\xd0\0");
}
