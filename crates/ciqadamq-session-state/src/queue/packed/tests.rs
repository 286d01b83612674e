use std::collections::VecDeque;

use ciqadamq_core::{Address, DeadLettering, DeathReason, ExchangeName};
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::amqp::Trail;
use crate::queue::Job;
use crate::{MessageEvent, MessageEventKind, QoS};

fn any_delivery(random: &mut SmallRng) -> Delivery {
    let mut pick = |values: &[u64]| values[random.random_range(0..values.len())];
    let plain = Delivery {
        payload: PayloadId(pick(&[1, 2, 300, 70_000, u64::MAX - 9]) + pick(&[0, 1, 9])),
        size: pick(&[0, 127, 128, u32::MAX.into()]) as u32,
        expires_at: [Millis::MIN, 0, 1_800_000_000_000, Millis::MAX][pick(&[0, 1, 2, 3]) as usize],
        is_fanout: pick(&[0, 0, 0, 1]) == 1,
        has_own_expiry: pick(&[0, 0, 1]) == 1,
        ..Delivery::default()
    };
    let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][pick(&[0, 1, 1, 1, 2]) as usize];
    let delivery = plain.with(qos, pick(&[0, 1]) == 1, &[1, u32::MAX][..pick(&[0, 0, 1, 2]) as usize]);
    let userid = [None, Some("ann"), Some("bob")][pick(&[0, 0, 1, 2]) as usize];
    let mut delivery = delivery.with_userid(userid.map(Into::into));
    let at = pick(&[0, 1_800_000_000_000, u64::MAX]).cast_signed();
    if pick(&[0, 0, 1]) == 1 {
        let kind = MessageEventKind::Delivered;
        let event = MessageEvent { kind, userid: "ann".into(), client_id: None, at, expires_at: !at, bytes_max: 9 };
        delivery = delivery.to_event(event);
    }
    let address = Some(Address::new(ExchangeName::Mqtt, "chat.ann"));
    let body_bytes = [None, Some(0), Some(100)][pick(&[0, 1, 2]) as usize];
    let trail = Trail { address, body_bytes, ..Trail::default() };
    match pick(&[0, 0, 0, 1, 2, 3]) {
        0 => delivery,
        1 => delivery.with_affinity(pick(&[3, 4, 5]) as u32),
        2 => delivery.with_trail(trail).with_changed_trail(|trail| trail.marks.level = pick(&[0, 255]) as u8),
        _ => {
            let target = DeadLettering { exchange: ExchangeName::Default, key: None };
            let letter = trail.after_death("source", &target, DeathReason::Expired, at, 9).unwrap();
            delivery.with_trail(Trail { place: Some((PayloadId(pick(&[0, 500])), pick(&[0, 7]) as u32)), ..letter })
        }
    }
}

#[test]
fn a_packed_queue_behaves_as_a_plain_one_and_leaves_its_copies_unchanged() {
    for seed in 0..10 {
        let mut random = SmallRng::seed_from_u64(seed);
        let mut packed = Packed::new();
        let mut plain = VecDeque::new();
        let mut copies = Vec::new();
        for step in 0..1500 {
            let delivery = any_delivery(&mut random);
            let at = [0, plain.len(), random.random_range(0..=plain.len())][random.random_range(0..3)];
            let place = plain.iter().position(|queued: &Delivery| queued.order() >= delivery.order());
            assert_eq!(packed.position_for(delivery.order()), place.unwrap_or(plain.len()));
            let class = delivery.class();
            assert_eq!(packed.first_of(class), plain.iter().position(|queued| queued.class() == class));
            let sizes = plain.iter().enumerate().filter(|(_, queued)| queued.class() == class);
            assert!(packed.sizes_of(class).eq(sizes.map(|(at, queued)| (at, queued.size))));
            if step % 50 == 7 {
                let count = random.random_range(0..70);
                let all: Vec<_> = std::iter::repeat_with(|| any_delivery(&mut random)).take(count).collect();
                packed.insert_all(at, all.clone());
                (at..).zip(all).for_each(|(at, delivery)| plain.insert(at, delivery));
            } else if step % 50 == 32 && !plain.is_empty() {
                let at = plain.len().saturating_sub(random.random_range(0..70)).max(1);
                assert_eq!(plain.split_off(at), packed.split_off(at));
            } else if random.random_ratio(if step < 600 { 3 } else { 1 }, 4) {
                packed.insert(at, delivery.clone());
                plain.insert(at, delivery);
            } else {
                assert_eq!(packed.remove(at), plain.remove(at));
            }
            assert_eq!((packed.len(), packed.front()), (plain.len(), plain.front()));
            assert_eq!(packed.back().as_ref(), plain.back());
            assert_eq!(packed.earliest_expiry(), plain.iter().map(|queued| queued.expires_at).min());
            let expired = plain.iter().enumerate().skip(at).find(|(_, queued)| queued.expires_at <= 0);
            assert_eq!(packed.next_expired(at, 0), expired.map(|(at, _)| at));
            let fanout = plain.iter().find(|queued| queued.class() == Class::Fanout);
            assert_eq!(packed.first_fanout(), fanout.map(|first| first.payload));
            if step % 100 == 0 {
                copies.push((packed.clone(), plain.clone()));
            }
        }
        for (packed, plain) in copies {
            let bytes = postcard::to_stdvec(&plain).unwrap();
            assert_eq!(postcard::to_stdvec(&packed).unwrap(), bytes, "seed {seed}");
            let decoded = postcard::from_bytes::<Packed>(&bytes).unwrap();
            assert!(decoded == packed && decoded.sums() == packed.sums(), "seed {seed}");
            let compact = postcard::to_stdvec(&Compact(&packed)).unwrap();
            assert_eq!(postcard::to_stdvec(&Compact(&decoded)).unwrap(), compact, "seed {seed}");
            let Compact(mut decoded) = postcard::from_bytes::<Compact<Packed>>(&compact).unwrap();
            assert!(decoded == packed && decoded.sums() == packed.sums(), "seed {seed}");

            decoded.change_expiry(|at| at / 2);
            let halved = plain.iter().map(|queued| Delivery { expires_at: queued.expires_at / 2, ..queued.clone() });
            assert_eq!(decoded.earliest_expiry(), halved.clone().map(|queued| queued.expires_at).min());
            assert!(decoded.iter().eq(halved), "seed {seed}");
        }
    }
}

#[test]
fn a_sorted_queue_finds_takes_and_relabels_by_order() {
    let with_place =
        |delivery: Delivery, place| delivery.with_job(Some(Job { place, lane: place % 7, ..Job::default() }));
    let mut random = SmallRng::seed_from_u64(0);
    let any = std::iter::repeat_with(|| any_delivery(&mut random)).filter(|delivery| delivery.trail().is_none());
    let mut plain: Vec<_> = any.zip(0..500).map(|(delivery, place)| with_place(delivery, place)).collect();
    let mut packed = Packed::new();
    plain.iter().for_each(|delivery| packed.insert(usize::MAX, delivery.clone()));
    for part in [430..500, 1..430, 0..1] {
        part.clone().for_each(|at| plain[at] = with_place(plain[at].clone(), 1000 + at as u64));
        packed.relabel(part.start, plain[part].to_vec());
    }
    while !plain.is_empty() {
        let taken = plain.remove(random.random_range(0..plain.len()));
        assert_eq!(packed.get(taken.order()).as_ref(), Some(&taken));
        assert_eq!(packed.take(taken.order()).as_ref(), Some(&taken));
        assert_eq!((packed.get(taken.order()), packed.take(taken.order())), (None, None));
        assert!(packed.iter().eq(plain.iter().cloned()));
        assert_eq!(packed.earliest_expiry(), plain.iter().map(|queued| queued.expires_at).min());
        let rebuilt = postcard::from_bytes::<Packed>(&postcard::to_stdvec(&packed).unwrap()).unwrap();
        assert!(rebuilt.sums() == packed.sums());
    }
}

#[test]
fn the_compact_form_keeps_its_templates_from_part_to_part_and_refuses_damaged_rows() {
    let mut random = SmallRng::seed_from_u64(0);
    let mut packed = Packed::new();
    (0..9000).for_each(|_| packed.insert(usize::MAX, any_delivery(&mut random)));
    let bytes = postcard::to_stdvec(&Compact(&packed)).unwrap();
    assert!(postcard::from_bytes::<Compact<Packed>>(&bytes).unwrap().0 == packed);

    let is_accepted = |rows: &[u8]| {
        let part = (Vec::<Delivery>::new(), rows);
        postcard::from_bytes::<Compact<Packed>>(&postcard::to_stdvec(&vec![part]).unwrap()).is_ok()
    };
    assert!(is_accepted(&[0b1, 2]));
    let unknown_template = [0b1000, 2];
    let unknown_number = [0x80, 0x40, 2];
    for damaged in [&[0b1][..], &unknown_template, &unknown_number, &[0xFF; 12]] {
        assert!(!is_accepted(damaged), "{damaged:?}");
    }
}

#[test]
fn a_queue_that_never_empties_frees_what_it_has_delivered() {
    let mut packed = Packed::new();
    for number in 0..1000 {
        packed.insert(usize::MAX, Delivery { payload: PayloadId(number), ..Delivery::default() });
        if number >= 3 {
            assert_eq!(packed.remove(0).unwrap().payload, PayloadId(number - 3));
        }
        assert!(packed.rest.count() <= 2);
    }
}

#[test]
fn the_messages_between_dropped_ones_move_together() {
    let mut packed = Packed::new();
    for number in 0..6400 {
        let is_fanout = number % 64 != 0;
        let delivery = Delivery { payload: PayloadId(number), qos: QoS::AtLeastOnce, is_fanout, ..Delivery::default() };
        packed.insert(usize::MAX, delivery);
    }
    while let Some(at) = packed.first_of(Class::Fanout) {
        packed.remove(at);
    }
    assert_eq!((packed.len(), packed.rest.count()), (100, 2));
}
