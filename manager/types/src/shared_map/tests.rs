//! Holds the shared map to a `BTreeMap`, over seeded sequences of changes.

use super::*;
use std::collections::BTreeSet;

#[test]
fn the_map_behaves_as_a_btree_map_and_names_exactly_the_changed_keys() {
    let mut seed = 7u64;
    let mut below = |end: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (seed >> 33) % end
    };
    let (mut map, mut model, mut written) = (SharedMap::new(), BTreeMap::new(), 0u64);
    for round in 0..400 {
        let (old, old_model) = (map.clone(), model.clone());
        for _ in 0..below(120) {
            written += 1;
            let (key, grows) = (below(900), round / 100 % 2 == 0);
            match below(6) {
                0 => map.get_mut(&key).into_iter().chain(model.get_mut(&key)).for_each(|value| *value = written),
                1..5 if grows => assert_eq!(map.insert(key, written).map(|old| *old), model.insert(key, written)),
                _ => assert_eq!(map.remove(&key), model.remove(&key)),
            }
        }
        assert!(map.iter().eq(&model) && map.iter().rev().eq(model.iter().rev()) && map.len() == model.len());
        assert!(old.iter().eq(&old_model), "a change has reached an older copy");
        let keys = model.keys().chain(old_model.keys()).copied();
        let differing: BTreeSet<u64> = keys.filter(|key| model.get(key) != old_model.get(key)).collect();
        assert!(map.changed_since(&old).eq(differing), "round {round}");
        assert_eq!(map == old, model == old_model);
    }
}

#[test]
fn keys_are_found_after_the_first_a_middle_the_last_or_every_page_has_gone() {
    for gone in [0..300, 300..700, 700..1000, 0..1000] {
        let mut map: SharedMap<u32, u32> = (0..1000).map(|key| (key, key)).collect();
        let old = map.clone();
        map.retain(|key, _| !gone.contains(key));
        assert!((0..1000).all(|key| map.contains_key(&key) != gone.contains(&key) && old.contains_key(&key)));
        map.extend(gone.rev().map(|key| (key, key)));
        assert!(map.keys().copied().eq(0..1000) && (0..1000).all(|key| map.get(&key) == Some(&key)));
    }
}

#[test]
fn one_change_among_ten_thousand_copies_one_page() {
    let old: SharedMap<u32, u32> = (0..10_000).map(|key| (key, 0)).collect();
    let mut new = old.clone();
    new.retain(|_, _| true);
    assert!(new.get_mut(&10_000).is_none() && new.same_as(&old));
    *new.get_mut(&5000).unwrap() = 1;
    assert_eq!(new.pages.iter().zip(old.pages.iter()).filter(|(new, old)| !Arc::ptr_eq(new, old)).count(), 1);
}

#[test]
fn the_stored_form_is_that_of_a_btree_map() {
    let map = SharedMap::from([(2, true), (1, false)]);
    let stored = serde_json::to_string(&map).unwrap();
    assert_eq!(stored, r#"{"1":false,"2":true}"#);
    assert_eq!(serde_json::from_str::<SharedMap<i32, bool>>(&stored).unwrap(), map);
}
