use super::*;

#[test]
fn names_of_tables_survive_a_query() {
    assert_eq!(escaped("public.t_1"), "public.t_1");
    assert_eq!(escaped("a b&c=ü"), "a%20b%26c%3D%C3%BC");
}

#[test]
fn an_address_without_a_scheme_is_http() {
    let reach = |api: &str| Reach {
        api: Some(api.to_owned()),
        ..Reach::default()
    };
    assert_eq!(
        reach("127.0.0.1:7402").url("/healthz").unwrap(),
        "http://127.0.0.1:7402/healthz"
    );
    assert_eq!(
        reach("http://127.0.0.1:7402/").url("/healthz").unwrap(),
        "http://127.0.0.1:7402/healthz"
    );
}

#[test]
fn a_failure_speaks_in_the_daemons_words() {
    let reply = Reply {
        status: 409,
        body: "{\"error\": \"no\", \"hint\": \"add --confirm\"}".to_owned(),
    };
    assert_eq!(
        parse::<serde_json::Value>(reply).unwrap_err().to_string(),
        "no\nhint: add --confirm"
    );
    let strange = Reply {
        status: 500,
        body: "oops\n".to_owned(),
    };
    assert_eq!(
        parse::<serde_json::Value>(strange).unwrap_err().to_string(),
        "the daemon answered 500 oops"
    );
}

#[test]
fn a_daemon_that_is_silent_and_a_file_that_is_wrong_have_their_ways_out() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let reach = Reach {
        api: Some(silent.local_addr().unwrap().to_string()),
        ..Reach::default()
    };
    let error = reach.get("/healthz", Duration::from_millis(50)).unwrap_err();
    assert!(error.to_string().contains("no answer within 50ms\nhint: "), "{error}");
    let reach = Reach {
        config: Some(PathBuf::from("/dev/null")),
        ..Reach::default()
    };
    let error = reach.url("/healthz").unwrap_err();
    assert!(
        error.to_string().contains("hint: without this file, give --api"),
        "{error}"
    );
}
