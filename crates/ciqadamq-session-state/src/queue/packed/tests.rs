use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::*;
use crate::{Millis, QoS};

fn any_delivery(random: &mut SmallRng) -> Delivery {
    let mut pick = |values: &[u64]| values[random.random_range(0..values.len())];
    let plain = Delivery {
        payload: PayloadId(pick(&[1, 2, 300, 70_000, u64::MAX - 9]) + pick(&[0, 1, 9])),
        size: pick(&[0, 127, 128, u32::MAX.into()]) as u32,
        expires_at: [Millis::MIN, 0, 1_800_000_000_000, Millis::MAX][pick(&[0, 1, 2, 3]) as usize],
        is_fanout: pick(&[0, 0, 0, 1]) == 1,
        ..Delivery::default()
    };
    let qos = [QoS::AtMostOnce, QoS::AtLeastOnce, QoS::ExactlyOnce][pick(&[0, 1, 1, 1, 2]) as usize];
    let delivery = plain.with(qos, pick(&[0, 1]) == 1, &[1, u32::MAX][..pick(&[0, 0, 1, 2]) as usize]);
    if pick(&[0, 0, 1]) == 1 { delivery.with_affinity(pick(&[3, 4, 5]) as u32) } else { delivery }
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
            let place = plain.iter().position(|queued: &Delivery| queued.payload >= delivery.payload);
            assert_eq!(packed.position_for(delivery.order()), place.unwrap_or(plain.len()));
            let class = delivery.class();
            assert_eq!(packed.first_of(class), plain.iter().position(|queued| queued.class() == class));
            if random.random_ratio(if step < 600 { 3 } else { 1 }, 4) {
                packed.insert(at, delivery.clone());
                plain.insert(at, delivery);
            } else {
                assert_eq!(packed.remove(at), plain.remove(at));
            }
            assert_eq!((packed.len(), packed.front()), (plain.len(), plain.front()));
            assert_eq!(packed.back().as_ref(), plain.back());
            if step % 100 == 0 {
                copies.push((packed.clone(), plain.clone()));
            }
        }
        for (packed, plain) in copies {
            let bytes = postcard::to_stdvec(&plain).unwrap();
            assert_eq!(postcard::to_stdvec(&packed).unwrap(), bytes, "seed {seed}");
            assert_eq!(postcard::from_bytes::<Packed>(&bytes).unwrap(), packed);
        }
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
        assert!(packed.chunks.len() <= 2);
    }
}
