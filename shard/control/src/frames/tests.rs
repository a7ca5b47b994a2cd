use super::Appended;

#[test]
fn an_appended_field_is_ignored_by_older_programs_and_missing_in_their_messages() {
    let new = postcard::to_stdvec(&(7_u64, Appended(Some("g1".to_owned())))).unwrap();
    assert_eq!(postcard::from_bytes::<u64>(&new), Ok(7));
    let read = |bytes: &[u8]| {
        postcard::from_bytes::<(u64, Appended<Option<String>>)>(bytes)
            .unwrap()
            .1
            .0
    };
    assert_eq!(read(&new).as_deref(), Some("g1"));
    assert_eq!(read(&postcard::to_stdvec(&7_u64).unwrap()), None);
}

#[test]
fn a_catalogue_of_the_released_version_is_read_and_its_form_still_comes_first() {
    // No functions, no relations, and `f`, which sets `a.b`.
    let released = b"\0\0\x01\x01f\x01\x03a.b\0\0";
    let catalog: synapse_shard_classify::Catalog = postcard::from_bytes(released).unwrap();
    assert_eq!(
        postcard::to_stdvec(&catalog).unwrap(),
        [&released[..], &[0, 0]].concat()
    );
}
