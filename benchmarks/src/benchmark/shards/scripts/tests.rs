use super::*;

#[test]
fn a_key_of_a_range_is_drawn_directly() {
    assert_eq!(Keys::UpTo(9).draw("id"), "\\set id random(1, 9)\n");
}

#[test]
fn each_listed_key_has_one_place() {
    assert_eq!(
        Keys::Listed(vec![7]).draw("id"),
        "\\set place random(0, 0)\n\\set id 7\n"
    );
    assert_eq!(
        Keys::Listed(vec![70, 5, 31]).draw("payer"),
        "\\set place random(0, 2)\n\
         \\set payer CASE WHEN :place < 1 THEN 70 ELSE CASE WHEN :place < 2 THEN 5 ELSE 31 END END\n"
    );
}
