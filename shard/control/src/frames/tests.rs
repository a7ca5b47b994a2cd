use super::Appended;

#[test]
fn an_appended_field_is_ignored_by_older_programs_and_missing_in_their_messages() {
    let new = postcard::to_vec(&(7_u64, Appended(Some("g1".to_owned())))).unwrap();
    assert_eq!(postcard::from_bytes::<u64>(&new), Ok(7));
    let read = |bytes: &[u8]| {
        postcard::from_bytes::<(u64, Appended<Option<String>>)>(bytes)
            .unwrap()
            .1
            .0
    };
    assert_eq!(read(&new).as_deref(), Some("g1"));
    assert_eq!(read(&postcard::to_vec(&7_u64).unwrap()), None);
}

#[test]
fn a_catalogue_of_the_released_version_is_read_and_its_form_still_comes_first() {
    // No functions, no relations, and `f`, which sets `a.b`.
    let released = b"\0\0\x01\x01f\x01\x03a.b\0\0";
    let catalog: synapse_shard_classify::Catalog = postcard::from_bytes(released).unwrap();
    assert_eq!(
        postcard::to_vec(&catalog).unwrap(),
        [&released[..], &[0, 0, 0]].concat()
    );
}

#[test]
fn the_tables_of_the_released_version_are_read_and_their_form_still_comes_first() {
    // An empty catalogue, with tables in which `f` needs all shards, and operators need `main`.
    let released = b"\0\0\0\0\x01\0\0\0\x01\x01f\0\x02\0\0\x01\0\0\0\0\0\0";
    let catalog: synapse_shard_classify::Catalog = postcard::from_bytes(released).unwrap();
    let tables = catalog.tables.as_ref().unwrap();
    assert!(tables.calls.contains_key("f") && tables.implicit.main);
    assert!(postcard::to_vec(&catalog).unwrap().starts_with(released));
}
