//! The keys that changed rows affect.

use super::{catalog, change, effects_of, is_selected, name, plan_of, query, relation};
use crate::PartKind::{Integer, Text, Uuid};
use crate::{
    Affected, Catalog, Cell, Definition, Dependent, Dialect, Effects, ForeignKey, Mapping, Plan, Query, Relation,
    RelationKind, part_tags, words,
};

const UUID: &str = "123e4567-e89b-12d3-a456-426614174000";

/// A key that may be new has `+`.
fn summary(effects: Effects) -> String {
    let describe = |(_, selection): (usize, Affected)| match selection {
        Affected::Key { parts, may_be_new } => format!("{}{}", parts.join(":"), if may_be_new { "+" } else { "" }),
        Affected::Tag(tag) => format!("<{tag}>"),
        Affected::All => "all".to_owned(),
        Affected::Unless(..) => "some".to_owned(),
    };
    effects.into_affected().into_iter().map(describe).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_row_affects_the_keys_of_its_old_and_new_values() {
    let catalog = catalog();
    let plan = plan_of(Dialect::Postgres, &catalog, query("SELECT id FROM t WHERE x = $1", &[Integer]));
    for (old, new, expected) in [
        ("", "1,5,0", "5+"),
        ("1,5,0", "", "5"),
        ("1,5,0", "1,6,0", "5 6+"),
        ("1,5,0", "2,=,0", "5+"),
        ("1,5,0", "1,5,9", ""),
        ("1,?,?", "1,=,9", ""),
        ("1,?,?", "1,5,9", "5+ <j0*> <j0/4=0> <j0/8=0> <j0=1> <~>"),
        ("1,?,?", "2,=,9", "<j0*> <j0/4=0> <j0/8=0> <j0=1> <~>"),
        ("17,?,?", "", "<j0*> <j0/4=1> <j0/8=0> <j0=17> <~>"),
        ("?,?,?", "", "all"),
        ("1,-,0", "2,-,0", ""),
        ("", "1,5,0,7", "all"),
    ] {
        assert_eq!(summary(effects_of(&plan, &change(&catalog, "t", old, new))), expected, "{old} to {new}");
    }
    assert!(effects_of(&plan, &change(&catalog, "u", "", "1,5,0")).is_empty());
    let mut renamed = change(&catalog, "t", "", "1,5,0");
    renamed.columns = ["id", "y", "x"].map(str::to_owned).into();
    assert_eq!(summary(effects_of(&plan, &renamed)), "all");
}

#[test]
fn every_equal_spelling_is_selected() {
    let catalog = catalog();
    let upper = UUID.to_uppercase();
    let bare = UUID.replace('-', "");
    let cases: [(&str, &str, &[&str], &[&str]); 9] = [
        ("id", "7", &["7", "007", "+7", " 7", "7abc", "0.7e1"], &["8", "abc"]),
        ("id", "123", &[UUID], &["7"]),
        ("id", "0", &["abc", ""], &[]),
        ("uid", UUID, &[UUID, upper.as_str(), bare.as_str()], &["7"]),
        ("code", "Téa", &["Téa"], &["tee", "é"]),
        ("title", "Tea", &["Tea", "tea ", "TÉA"], &["teas", "7"]),
        ("title", "Téa", &["tea", "TÈA", "\u{363}"], &["teas", "tèe", "東京"]),
        ("title", "7 ", &["7"], &["8"]),
        ("title", upper.as_str(), &[UUID], &["tea"]),
    ];
    for (column, value, equal, different) in cases {
        let row = ["id", "uid", "code", "title", "price"].map(|it| if it == column { value } else { "1" }).join(",");
        // The second part is absent, bound, or free.
        for (more, count) in [("", 1), ("AND w.id = $2", 2), ("AND x = $2", 2)] {
            let sql = format!("SELECT 1 FROM w, t WHERE w.{column} = $1 {more}");
            let plan = plan_of(Dialect::Mysql, &catalog, query(&sql, &[Text; 2][..count]));
            let affected = effects_of(&plan, &change(&catalog, "w", "", &row)).into_affected();
            let id = if column == "id" { value } else { "1" };
            for (parts, expected) in [(equal, true), (different, false)] {
                for &part in parts {
                    let key = [(Text, part), (Text, id)];
                    assert_eq!(is_selected(&affected, &key[..count]), expected, "{sql}: {part} and {value}");
                }
            }
        }
    }
}

#[test]
fn usual_keys_have_few_tags() {
    assert!(part_tags(&[(Integer, "-7")]).is_empty());
    assert!(part_tags(&[(Uuid, UUID)]).is_empty());
    assert!(part_tags(&[(Text, "7")]).is_empty());
    assert_eq!(part_tags(&[(Text, "Green Tea")]), ["1=greentea"]);
    assert_eq!(part_tags(&[(Integer, "7"), (Text, "en")]), ["1=7", "2=en", "*=7.en"]);
    assert_eq!(part_tags(&[(Text, "a".repeat(2000).as_str())])[0].len(), 18);
}

#[test]
fn the_bulk_query_counts_too() {
    let catalog = catalog();
    let bulk = Some("SELECT id, y FROM t WHERE id = ANY( $1 )".to_owned());
    let plan =
        plan_of(Dialect::Postgres, &catalog, Query { bulk, ..query("SELECT x FROM t WHERE id = $1", &[Integer]) });
    assert_eq!(summary(effects_of(&plan, &change(&catalog, "t", "1,5,0", "1,5,9"))), "1+");
}

#[test]
fn partitions_and_cascades_reach_their_tables() {
    let mut catalog = catalog();
    let key = |parent: &str| ForeignKey {
        parent: name(parent),
        parent_columns: vec!["id".to_owned()],
        on_delete: true,
        on_update: true,
    };
    catalog.relations.insert(name("t1"), relation(RelationKind::Table, "y x id"));
    let table = catalog.relations.get_mut(&name("t")).unwrap();
    table.children.push(name("t1"));
    table.silent_cascades.push(key("u"));
    catalog.relations.get_mut(&name("u")).unwrap().silent_cascades.extend([key("g"), key("u")]);
    let plan = plan_of(Dialect::Mysql, &catalog, query("SELECT x FROM t WHERE id = $1", &[Integer]));
    assert!(plan.tables().iter().eq(&["g", "t", "t1", "u"].map(name)));
    for (table, old, new, expected) in [
        ("t1", "", "7,8,9", "9+"),
        ("g", "1,2", "", "all"),
        ("g", "1,2", "3,2", "all"),
        ("g", "1,2", "1,3", ""),
        ("g", "", "1,2", ""),
    ] {
        assert_eq!(summary(effects_of(&plan, &change(&catalog, table, old, new))), expected, "{table}: {old} to {new}");
    }
}

#[test]
fn mappings_spell_their_keys() {
    let catalog = catalog();
    let plan = |table: &str, placeholder: &str| {
        let columns = vec!["price".to_owned()];
        let mapping = Mapping { table: table.to_owned(), columns, placeholders: vec![placeholder.to_owned()] };
        Plan::new(Dialect::Postgres, &catalog, &[Dependent::Mapping(mapping)])
    };
    for (placeholder, old, new, expected) in [
        ("title", "1,-,a,Téa,2", "1,-,a,Téa,3", "Téa+"),
        ("title", "1,-,a,Tea,2", "1,-,a,tea,2", "Tea tea+"),
        ("title", "1,-,a,Tea,2", "1,-,b,Tea,2", ""),
        ("title", "1,?,?,?,?", "", "all"),
        ("uid", "", "1,-,a,Tea,2", ""),
        ("price", "", "1,-,a,Tea,2", "all"),
    ] {
        let effects = effects_of(&plan("shop.w", placeholder), &change(&catalog, "w", old, new));
        assert_eq!(summary(effects), expected, "{placeholder}: {old} to {new}");
    }
    for (table, placeholder) in [("w", "missing"), ("missing", "id"), ("plain", "id"), ("remote", "id")] {
        assert!(plan(table, placeholder).problem(0).is_some(), "{table}");
    }
}

#[test]
fn a_changed_catalog_affects_the_dependents_of_what_has_changed() {
    let dependents = ["SELECT 1 FROM plain", "SELECT 1 FROM u"].map(|sql| Dependent::Query(query(sql, &[])));
    let mut catalog = catalog();
    let old = Plan::new(Dialect::Postgres, &catalog, &dependents);
    catalog.relations.get_mut(&name("t")).unwrap().fingerprint.push('2');
    let new = Plan::new(Dialect::Postgres, &catalog, &dependents);
    assert_eq!([0, 1].map(|dependent| new.version(dependent) == old.version(dependent)), [false, true]);

    let mut effects = Effects::default();
    effects.add_table(&old, &name("plain"));
    assert_eq!(effects.into_affected(), [(0, Affected::All)]);

    let mut effects = Effects::default();
    effects.add_table(&Plan::new(Dialect::Sqlite, &catalog, &dependents), &name("any"));
    assert_eq!(summary(effects), "all all");
}

/// Stored log positions have these values. With others, an upgrade would invalidate the keys of all rules.
#[test]
fn versions_are_the_same_in_all_builds() {
    let mut catalog = catalog();
    catalog.definitions.insert("net".to_owned(), Definition { version: "7".to_owned(), mentions: words("") });
    let others = [
        ("hidden", relation(RelationKind::HiddenView("denied".to_owned()), "id")),
        ("stored", relation(RelationKind::Materialized, "id code:ascii")),
        ("parted", Relation { children: vec![name("t"), name("g")], ..relation(RelationKind::Table, "id x") }),
    ];
    catalog.relations.extend(others.map(|(table, relation)| (name(table), relation)));
    let child = catalog.relations.get_mut(&name("u")).unwrap();
    child.fingerprint = "it's \"quoted\"\\\n\t\0 é e\u{301} 日本 \u{7f}".to_owned();
    let parent_columns = vec!["id".to_owned(), "x".to_owned()];
    child.silent_cascades.push(ForeignKey { parent: name("t"), parent_columns, on_delete: true, on_update: false });
    let pinned = [
        ("SELECT * FROM t WHERE id = $1", Integer, 0x11cb_2805_4784_d975),
        ("SELECT net(id), uid, code, price FROM w WHERE lower(title) = lower($1)", Text, 0xf255_4b10_588a_21d4),
        ("SELECT u.z FROM t JOIN u ON u.t_id = t.id WHERE t.x = $1", Integer, 0x6b41_a27c_4625_7b46),
        ("SELECT id FROM nested WHERE id = $1", Integer, 0xb1cf_b97d_3372_2f66),
        ("SELECT guarded.id FROM guarded, bypassed WHERE guarded.id = $1", Integer, 0x887b_68eb_21c2_27da),
        ("SELECT * FROM parted, stored WHERE parted.id = $1", Integer, 0x4a27_3e4f_c1a0_79ad),
        ("SELECT * FROM hidden, remote WHERE hidden.id = $1", Integer, 0xe9b0_4f1d_a8d4_7f3e),
    ];
    for (sql, kind, version) in pinned {
        assert_eq!(plan_of(Dialect::Postgres, &catalog, query(sql, &[kind])).version(0), version, "{sql}");
    }
}

#[test]
fn a_version_follows_only_the_columns_and_definitions_that_are_used() {
    let version = |change: fn(&mut Catalog)| {
        let mut catalog = catalog();
        for (name, text) in [("net", "rate(1)"), ("rate", ""), ("stock", ""), ("folded", ""), ("other", "")] {
            catalog.definitions.insert(name.to_owned(), Definition { version: String::new(), mentions: words(text) });
        }
        change(&mut catalog);
        plan_of(Dialect::Postgres, &catalog, query("SELECT net(id), title FROM w", &[])).version(0)
    };
    fn redefine(catalog: &mut Catalog, name: &str) {
        catalog.definitions.get_mut(name).unwrap().version.push('2');
    }
    fn table(catalog: &mut Catalog) -> &mut Relation {
        catalog.relations.get_mut(&name("w")).unwrap()
    }
    type Change = fn(&mut Catalog);
    let cases: [(Change, bool); 8] = [
        (|it| redefine(it, "rate"), true),
        (|it| redefine(it, "folded"), true),
        (|it| table(it).columns[3].definition.push('2'), true),
        (|it| table(it).gap = Some("unpublished".to_owned()), true),
        (|it| redefine(it, "stock"), false),
        (|it| redefine(it, "other"), false),
        (|it| _ = table(it).columns.pop(), false),
        (|it| table(it).logs_old_rows = false, false),
    ];
    for (at, (change, is_new)) in cases.into_iter().enumerate() {
        assert_eq!(version(change) != version(|_| ()), is_new, "case {at}");
    }
}

#[test]
fn many_rows_become_digests_and_then_collapse_only_their_own_dependent() {
    let catalog = catalog();
    let mut dependents =
        ["t", "u"].map(|it| Dependent::Query(query(&format!("SELECT 1 FROM {it} WHERE id = $1"), &[Integer]))).to_vec();
    dependents.push(Dependent::Mapping(Mapping {
        table: "t".to_owned(),
        placeholders: vec!["id".to_owned()],
        ..Mapping::default()
    }));
    let plan = Plan::new(Dialect::Postgres, &catalog, &dependents);
    let mut effects = effects_of(&plan, &change(&catalog, "u", "1,2,3", ""));
    let mut row = change(&catalog, "t", "", "0,0,0");
    let mut insert = |effects: &mut Effects, ids: std::ops::Range<usize>| {
        for id in ids {
            row.new.as_mut().unwrap()[0] = Cell::Value(id.to_string().into());
            effects.add_row(&plan, &row);
            assert!(effects.bytes() <= 9 << 20);
        }
    };
    let mut later = Effects::default();
    insert(&mut effects, 0..1000);
    insert(&mut later, 1000..40_000);
    effects.merge(later);
    assert_eq!(effects.counts()[&name("t")].rows, 40_000);
    assert!(effects.wide_causes().keys().eq(&[2]));
    let mut affected = effects.clone().into_affected();
    affected.retain(|(dependent, _)| *dependent == 0);
    let selected =
        |ids: std::ops::Range<usize>| ids.filter(|id| is_selected(&affected, &[(Integer, &id.to_string())])).count();
    assert_eq!([selected(900..1100), selected(39_900..40_000), selected(40_000..41_000)], [200, 100, 0]);
    insert(&mut effects, 40_000..1_100_000);
    assert_eq!(summary(effects), "all all 1");
}
