use super::StoreUrl;
use crate::Error;

fn parse(text: &str) -> Result<StoreUrl, Error> {
    text.parse()
}

#[test]
fn what_is_shown_is_read_back_as_the_same() {
    for (text, shown) in [
        ("/srv/archive", "/srv/archive"),
        ("file:///srv/my%20archive", "/srv/my archive"),
        ("s3://bucket", "s3://bucket"),
        ("s3://bucket/", "s3://bucket"),
        (
            "s3://my.bucket/a/b/?region=eu-central-1",
            "s3://my.bucket/a/b?region=eu-central-1",
        ),
        (
            "s3://b/a?path-style=true&endpoint=http%3A%2F%2F127.0.0.1%3A9000/",
            "s3://b/a?endpoint=http://127.0.0.1:9000&path-style=true",
        ),
        ("gs://bucket/a/", "gs://bucket/a"),
        ("az://container/a?account=mine", "az://container/a?account=mine"),
    ] {
        let url = parse(text).unwrap();
        assert_eq!(url.to_string(), shown);
        assert_eq!(parse(shown).unwrap(), url);
    }
}

#[test]
fn what_names_no_store_is_refused() {
    for text in [
        "",
        "archive",
        "../archive",
        "file://host/archive",
        "http://host/archive",
        "s3:///prefix",
        "s3://bucket:9000/prefix",
        "s3://bucket/a//b",
        "s3://bucket/a%20b",
        "s3://bucket?region=",
        "s3://bucket?region=a/b",
        "s3://bucket?path-style=yes",
        "s3://bucket?endpoint=host:9000",
        "s3://bucket?unknown=1",
        "s3://bucket?account=mine",
        "gs://bucket?region=eu",
        "az://container?account=",
        "azure://container",
    ] {
        let error = parse(text).expect_err(text);
        assert!(matches!(error, Error::Url { .. }), "{text}: {error}");
    }
}

#[test]
fn a_folder_comes_after_the_prefix_and_before_the_parameters() {
    for (store, folder) in [
        ("/srv/a/", "/srv/a/n1-7"),
        ("s3://bucket", "s3://bucket/n1-7"),
        ("s3://bucket/a/?region=eu", "s3://bucket/a/n1-7?region=eu"),
    ] {
        assert_eq!(parse(store).unwrap().below("n1-7"), parse(folder).unwrap());
    }
}

#[test]
fn a_secret_in_a_url_is_refused_and_not_repeated() {
    for text in [
        "s3://AKIA:hunter2@bucket/a",
        "s3://bucket?secret=hunter2",
        "s3://bucket?endpoint=http://u:hunter2@host",
    ] {
        let error = parse(text).unwrap_err();
        assert!(!format!("{error} {error:?}").contains("hunter2"), "{error}");
    }
}
