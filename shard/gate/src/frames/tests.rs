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
