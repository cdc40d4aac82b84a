//! Which tables take the restored data of another one: those in which every value keeps its name and its meaning.

use super::*;
use crate::TypeChange;

fn with_type(schema: &Schema, fields: &[&str], now: i64) -> Schema {
    let field = |text: &&str| {
        let NewColumn { name, ty } = column(schema, text);
        Field::new(name, ty)
    };
    let (delta, _) = schema.create_type(&kv(), &ident("address"), fields.iter().map(field).collect(), at(now)).unwrap();
    joined(schema.clone(), &delta)
}

fn retyped(schema: &Schema, change: &TypeChange) -> Schema {
    joined(schema.clone(), &schema.alter_type(&kv(), &ident("address"), change, at(20)).unwrap())
}

fn grown(schema: &Schema, name: &str) -> Schema {
    let claim = schema.claim_field(&kv(), &ident("address"), Field::new(ident(name), Type::TEXT)).unwrap();
    retyped(schema, &TypeChange::Add(claim))
}

fn pairs(names: &[(&str, &str)]) -> Vec<(Identifier, Identifier)> {
    names.iter().map(|(old, new)| (ident(old), ident(new))).collect()
}

fn with_table(schema: &Schema, partition: &[&str], clustering: &[&str], others: &[&str]) -> Schema {
    created(schema, &definition(schema, partition, clustering, others)).unwrap()
}

fn without_table(schema: &Schema) -> Schema {
    joined(schema.clone(), &schema.drop_table(&kv(), &"orders".parse().unwrap()).unwrap())
}

/// The reason why the table of `present` does not take the data of that of `earlier`.
fn refusal(earlier: &Schema, present: &Schema) -> Option<String> {
    present.columns_for(earlier, &table(earlier), &table(present)).err().map(|error| error.to_string())
}

proptest! {
    /// All columns have one type, so only their names can tell the tables apart.
    #[test]
    fn a_table_that_is_created_again_takes_the_data_exactly_if_each_name_has_its_old_role(
        order in Just(vec!["a text", "b text", "c text", "d text", "e text"]).prop_shuffle(),
        is_shuffled: bool,
        [old_partition, new_partition] in [1..3_usize, 1..3],
    ) {
        let old = ["a text", "b text", "c text", "d text", "e text"];
        let new = if is_shuffled { &order[..] } else { &old[..] };
        let earlier = with_table(&Schema::first(), &old[..old_partition], &old[old_partition..3], &old[3..]);
        let present = with_table(&without_table(&earlier), &new[..new_partition], &new[new_partition..3], &new[3..]);
        let refused = refusal(&earlier, &present);
        prop_assert_eq!(refused.is_none(), new[..3] == old[..3] && old_partition == new_partition, "{:?}", refused);
        prop_assert!(refused.is_none_or(|why| why.contains("another primary key")));
    }
}

#[test]
fn a_renamed_key_column_keeps_its_data_unless_its_name_now_stands_for_another() {
    let earlier = with_table(&Schema::first(), &["follower text"], &["followed text"], &["since int"]);
    let truncated = altered(&earlier, &TableChange::Truncate { newest: None }, 20).unwrap();
    let renamed = |steps: &[(&str, &str)]| {
        (21..).zip(steps).fold(truncated.clone(), |schema, (now, step)| {
            altered(&schema, &TableChange::RenameColumns(pairs(&[*step])), now).unwrap()
        })
    };
    assert_eq!(refusal(&earlier, &renamed(&[("follower", "fan")])), None);
    let swapped = renamed(&[("follower", "x"), ("followed", "follower"), ("x", "followed")]);
    assert!(refusal(&earlier, &swapped).unwrap().contains("another primary key"));
    let namesake = with_table(&without_table(&earlier), &["fan text"], &["followed text"], &["since int"]);
    assert!(refusal(&earlier, &namesake).unwrap().contains("((fan text), followed text DESC)"));
}

#[test]
fn a_column_must_keep_its_type_and_its_kind_and_the_table_may_have_more() {
    let earlier = with_table(&Schema::first(), &["k int"], &["c int"], &["v text", "static s int"]);
    let again =
        |others: &[&str]| refusal(&earlier, &with_table(&without_table(&earlier), &["k int"], &["c int"], others));
    assert_eq!(again(&["static s int", "more blob", "v text"]), None);
    for others in
        [&["v blob", "static s int"][..], &["v text", "s int"], &["static v text", "static s int"], &["v text"]]
    {
        assert!(again(others).is_some_and(|why| why.contains("no column")), "{others:?}");
    }
}

#[test]
fn a_type_with_the_same_fields_takes_the_data_whatever_its_history() {
    let columns = ["home frozen<address>", "homes set<frozen<address>>"];
    let shop = |fields: &[&str]| with_table(&with_type(&Schema::first(), fields, 5), &["k int"], &["c int"], &columns);
    let (declared, altered) = (shop(&["street text", "zip text"]), grown(&shop(&["street text"]), "zip"));
    assert_eq!((refusal(&altered, &declared), refusal(&declared, &altered)), (None, None));
    assert_eq!(refusal(&declared, &grown(&declared, "city")), None);
    for other in
        [&["zip text", "street text"][..], &["street text"], &["street text", "zip int"], &["road text", "zip text"]]
    {
        assert!(refusal(&declared, &shop(other)).is_some(), "{other:?}");
    }
    let renamed = |names| retyped(&declared, &TypeChange::Rename(pairs(names)));
    assert_eq!(refusal(&declared, &renamed(&[("street", "road")])), None);
    assert!(refusal(&declared, &renamed(&[("street", "zip"), ("zip", "street")])).unwrap().contains("has the fields"));
}

#[test]
fn a_type_in_a_partition_key_takes_no_further_field() {
    let shop = |fields: &[&str]| with_table(&with_type(&Schema::first(), fields, 5), &["k frozen<address>"], &[], &[]);
    assert!(refusal(&shop(&["street text"]), &shop(&["street text", "zip text"])).is_some());
}

#[test]
fn a_copy_under_a_new_name_gets_a_type_of_its_own_if_the_old_name_is_taken() {
    let earlier =
        with_table(&with_type(&Schema::first(), &["street text"], 5), &["k int"], &[], &["home frozen<address>"]);
    let present = with_type(&Schema::first(), &["zip int"], 6);
    let copy = |name: &str| present.recreate_table(&earlier, &table(&earlier), &name.parse().unwrap(), at(30));
    assert!(copy("orders").unwrap_err().to_string().contains("another type address"));
    let with_copy = joined(present.clone(), &copy("old").unwrap());
    assert_eq!(with_copy.user_type("kv", "old_address").unwrap().fields[0].name, ident("street"));
    assert_eq!(with_copy.user_type("kv", "address"), present.user_type("kv", "address"));
}
