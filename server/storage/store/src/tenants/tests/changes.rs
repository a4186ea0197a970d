//! Compares the table of tenants with a simple model while tenants come and go.

use super::super::*;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]
    #[test]
    fn tenants_keep_their_quotas_and_have_dense_numbers(
        changes in prop::collection::vec((0usize..400, prop::option::of(0u64..3)), 0..600),
    ) {
        let mut tenants = Tenants::default();
        let mut model = BTreeMap::<Vec<u8>, u64>::new();
        // The table begins at the end of a page.
        for (name, keys_max) in (0..2 * PAGE_TENANTS).map(|name| (name, Some(1))).chain(changes) {
            let prefix = format!("t{name}").into_bytes();
            match keys_max {
                Some(keys_max) => {
                    let needs_recount = tenants.set(&prefix, TenantLimits { keys_max, ..TenantLimits::default() });
                    let old = model.insert(prefix, keys_max);
                    prop_assert_eq!(needs_recount, old.map(|old| old > 0) != Some(keys_max > 0));
                }
                None => prop_assert_eq!(tenants.remove(&prefix), model.remove(&prefix).is_some()),
            }
        }
        prop_assert_eq!(tenants.all().count(), model.len());
        for (prefix, keys_max) in &model {
            let tenant = tenants.get(tenants.find(prefix).unwrap());
            prop_assert_eq!(&*tenant.prefix, prefix.as_slice());
            prop_assert_eq!(tenant.quota.as_ref().map_or(0, |quota| quota.keys_max.load(Relaxed)), *keys_max);
        }
    }
}
