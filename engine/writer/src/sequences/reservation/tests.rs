use super::*;

/// Version 1 of the file.
const GOLDEN: &str = r#"{"incarnation":7,"reservation":{"version":[3,9],"ends":{"public.t_id_seq":41}}}"#;

#[test]
fn only_a_later_reservation_replaces_the_stored_one_or_a_damaged_file() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("sequences.json");
    let offer = |incarnation, version| {
        let ends = [("public.t_id_seq".to_owned(), 41)].into();
        let file = ReservationFile::new(dir.path(), Incarnation(incarnation));
        file.update(Arc::new(Reservation {
            version,
            ends,
            ..Reservation::default()
        }))
        .map(|it| it.version)
        .ok()
    };
    fs::write(&path, &GOLDEN[..20]).unwrap();
    assert_eq!(offer(7, (0, 0)), None);
    assert_eq!(offer(7, (3, 9)), Some((3, 9)));
    assert_eq!(offer(7, (2, 50)), Some((3, 9)));
    assert_eq!(fs::read_to_string(&path).unwrap(), GOLDEN);
    assert_eq!(offer(8, (1, 1)), Some((1, 1)));
}
