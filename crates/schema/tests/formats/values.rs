use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use vltava_schema::wire::{self, SchemaId};
use vltava_schema::{Decimal, FieldFilter, Json};

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn decimals_survive_text_and_bytes(unscaled: i128, scale in -50..50) {
        let number = Decimal::from_bytes(&unscaled.to_be_bytes(), scale).unwrap();
        prop_assert_eq!(&number, &format!("{unscaled}e{}", -scale).parse().unwrap());
        let again = number.to_string().parse::<Decimal>().unwrap().with_scale(scale).unwrap();
        prop_assert_eq!(again.to_bytes(), number.to_bytes());
    }

    #[test]
    fn json_survives_both_layouts(text in "(?s).*", number: u64, real: f64) {
        let json = Json::object([(&text, Json::Array(vec![Json::integer(number), Json::float(real), text.as_str().into()]))]);
        prop_assert_eq!(&Json::parse(&json.to_string()).unwrap(), &json);
        prop_assert_eq!(Json::parse(&json.pretty()).unwrap(), json);
    }
}

#[test]
fn a_header_has_priority_and_holds_the_message_indexes() {
    let data = wire::join(258, b"x");
    assert_eq!(wire::split(&data, None), Some((SchemaId::Id(258), b"x".into())));
    let (id, payload) = wire::split(&data, Some(&[&[1][..], &[0xab; 16], &[2, 2]].concat())).unwrap();
    assert_eq!(id, SchemaId::Guid("abababab-abab-abab-abab-abababababab".parse().unwrap()));
    assert_eq!(*payload, [2, 2, 0, 0, 0, 1, 2, b'x']);
    assert_eq!(wire::split(&data[..4], None), None);
}

#[test]
fn filters_follow_paths_through_arrays() {
    let record =
        Json::parse(r#"{"id":9007199254740993,"items":[{"sku":"a=1"},{"sku":"b"}],"p.Card":{"ok":true},"x":1.0}"#)
            .unwrap();
    let matches = |filter: &str| filter.parse::<FieldFilter>().unwrap().matches(&record);
    assert_eq!(
        ["id=9007199254740993", "items.sku=b", "items.0.sku~=1", "p.Card.ok=true", "x=1", ".~sku"].map(matches),
        [true; 6]
    );
    assert_eq!(["id=9007199254740992", "items.0.sku=b", "items.sku=a", "y=null"].map(matches), [false; 4]);
    assert!(["id", "=1", "id!=1"].iter().all(|filter| filter.parse::<FieldFilter>().is_err()));
}

#[test]
fn filters_take_usual_spellings_decimals_and_unions() {
    let record = Json::parse(r#"{"a":1,"price":"12.50","zip":"01","u":{"string":"x"}}"#).unwrap();
    let matches = |filter: &str| filter.parse::<FieldFilter>().unwrap().matches(&record);
    assert_eq!(["a = 1", "a==1", "$.a=1", "price=12.5", "u=x"].map(matches), [true; 5]);
    assert_eq!(["zip=1", "price=12", "u=y"].map(matches), [false; 3]);
}
