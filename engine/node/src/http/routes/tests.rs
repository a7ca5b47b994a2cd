use super::super::access::{QUESTIONS, Readers, readers};
use super::super::monitoring::SHARED;
use super::super::routes;
use super::*;

/// All values of `$ref`, and all of `key` in objects that have one.
fn references<'v>(value: &'v Value, found: &mut Vec<&'v str>) {
    match value {
        Value::Object(fields) => {
            found.extend(fields.get("$ref").and_then(Value::as_str));
            fields.values().for_each(|value| references(value, found));
        }
        Value::Array(items) => items.iter().for_each(|value| references(value, found)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn the_document_describes_each_route_and_all_that_it_refers_to() {
    let (routes, document) = (routes(), document(&routes()));
    let paths = document["paths"].as_object().unwrap().values();
    let operations: usize = paths.map(|path| path.as_object().unwrap().len()).sum();
    assert_eq!(operations, routes.len());
    let mut found = Vec::new();
    references(&document, &mut found);
    assert!(found.len() > routes.len(), "{found:?}");
    for reference in found {
        let place = reference.strip_prefix('#').unwrap();
        assert!(document.pointer(place).is_some(), "{reference}");
    }
    let status = &document["paths"]["/v1/status"]["get"]["responses"]["200"]["content"]["application/json"]["schema"];
    let status = document.pointer(&status["$ref"].as_str().unwrap()[1..]).unwrap();
    assert_eq!(status["properties"]["peers"]["type"], "array");
}

#[test]
fn changes_need_the_token_and_say_what_they_take() {
    let document = document(&routes());
    for route in routes() {
        let operation = &document["paths"][route.path][if route.changes { "post" } else { "get" }];
        let is_guarded = route.changes || matches!(readers(route.path), Readers::Token(_));
        assert_eq!(operation["security"].is_array(), is_guarded, "{}", route.path);
        assert_eq!(operation["requestBody"].is_object(), route.changes, "{}", route.path);
    }
}

#[test]
fn each_question_says_who_may_ask_it_and_none_for_the_network_has_values() {
    let questions = routes().into_iter().filter(|route| !route.changes);
    let mut served = Vec::from_iter(questions.map(|route| route.path));
    let mut declared = QUESTIONS.map(|(path, _)| path);
    served.sort_unstable();
    declared.sort_unstable();
    assert_eq!(
        served, declared,
        "say in QUESTIONS whether it can show rows, statements or secrets"
    );
    for path in SHARED {
        assert!(matches!(readers(path), Readers::Probes | Readers::Anybody), "{path}");
    }
}

/// Generated clients name their types after the schemas. Of two types with one name, the generator numbers the one that
/// it meets second, so a new route could rename an old type. Version 0.2.0 has these numbers, and their types keep them.
#[test]
fn no_two_types_of_the_document_have_the_same_name() {
    const RELEASED: &str = "AddRequest2 MoveRequest2 Outcome2 Overview2 Plan2 Progress2 RemoveRequest2 Verdict2";
    let whole = document(&routes());
    let schemas = whole["components"]["schemas"].as_object().unwrap();
    let numbered = schemas.keys().filter(|name| name.ends_with(char::is_numeric));
    assert_eq!(
        Vec::from_iter(numbered.map(String::as_str)).join(" "),
        RELEASED,
        "give the new type a name of its own, with #[schemars(rename = …)]"
    );
    // No name depends on which other routes there are.
    for route in routes() {
        let alone = document(std::slice::from_ref(&route));
        for (name, schema) in alone["components"]["schemas"].as_object().unwrap() {
            assert_eq!(schemas.get(name), Some(schema), "{name} of {}", route.path);
        }
    }
}
