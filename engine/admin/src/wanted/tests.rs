use super::*;

#[test]
fn a_setting_is_toml_or_else_a_string_and_an_empty_one_removes_its_key() {
    let mut table: Table = "[api]\nlisten = 'x'".parse().unwrap();
    for text in ["a.n=40", "a.time=5s", "a.list=['x']", "a.dsn=user=u", "api.listen="] {
        text.parse::<Setting>().unwrap().put(&mut table);
    }
    let expected = "[api]\n[a]\nn = 40\ntime = '5s'\nlist = ['x']\ndsn = 'user=u'";
    assert_eq!(table, expected.parse().unwrap());
    assert!("pool-size=4".parse::<Setting>().is_err() && "a.b".parse::<Setting>().is_err());
}
