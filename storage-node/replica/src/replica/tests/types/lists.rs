//! Tests of lists: the order of their elements, and steps that take or move them.

use super::*;

#[tokio::test]
async fn a_list_keeps_its_order_and_gives_each_element_once() {
    let (one, other, list) = two(vec![push(End::Right, &["b", "c"])]).await;
    update(&one, &list, push(End::Left, &["a", "0"])).await;
    // Elements that another owner pushes at the same time stay together.
    update(&one, &list, push(End::Right, &["d", "e"])).await;
    update(&other, &list, push(End::Right, &["x", "y"])).await;
    exchange(&one, &other).await;
    assert_eq!(pop(&one, &list, End::Left, 3).await, ["0", "a", "b"]);
    exchange(&one, &other).await;
    let mut rest = pop(&other, &list, End::Left, 9).await;
    assert_eq!(rest.remove(0), "c");
    assert!(
        rest == ["d", "e", "x", "y"] || rest == ["x", "y", "d", "e"],
        "{rest:?}"
    );
    assert_eq!(pop(&other, &list, End::Right, 1).await, [""; 0]);
    // New ids at the ends of the list are found even if only deleted elements are left there.
    update(&other, &list, push(End::Left, &["new"])).await;
    update(&other, &list, push(End::Right, &["newest"])).await;
    assert_eq!(pop(&other, &list, End::Right, 1).await, ["newest"]);
    assert_eq!(pop(&other, &list, End::Right, 1).await, ["new"]);
}

#[tokio::test]
async fn an_element_is_in_one_of_two_lists_whatever_happens() {
    let one = Fixture::new().await;
    let [from, to] = ["{t}from", "{t}to"].map(|name| key(&one, name));
    let (end, most) = (End::Right, 1);
    let move_one = |to: &KeyAddress| {
        let push = Change::PushPopped { end: End::Left };
        vec![step(&from, Change::Pop { end, most }), step(to, push)]
    };
    assert!(!try_update(&one, move_one(&to)).await.unwrap()[1].existed);
    assert_eq!(show(&one, &to).await.0, None, "there was nothing to move");
    update(&one, &from, push(end, &["a", "b", "c"])).await;
    for moved in ["c", "b"] {
        let answers = try_update(&one, move_one(&to)).await.unwrap();
        assert_eq!(answers[0].members[0].value, Some(text(moved)));
    }
    assert_eq!(pop(&one, &to, End::Left, 9).await, ["b", "c"]);
    update(&one, &to, set(text("no list"))).await;
    let refused = try_update(&one, move_one(&to)).await;
    assert_eq!(refused, Err(Refusal::WrongType(Kind::Text)));
    update(&one, &from, push(end, &["z"])).await;
    try_update(&one, move_one(&from)).await.unwrap();
    assert_eq!(pop(&one, &from, End::Left, 9).await, ["z", "a"]);
    // An element that one step adds can be removed by the next one.
    let steps = vec![
        step(&from, push(end, &["x", "y"])),
        step(
            &from,
            Change::Pop {
                end: End::Left,
                most,
            },
        ),
    ];
    let answers = try_update(&one, steps).await.unwrap();
    assert_eq!(answers[1].members[0].value, Some(text("x")));
}

#[tokio::test]
async fn steps_take_elements_behind_those_of_earlier_ones() {
    let one = Fixture::new().await;
    let list = key(&one, "list");
    let (left, right) = (End::Left, End::Right);
    update(&one, &list, push(right, &["a", "b", "c", "d"])).await;
    let take = |end| step(&list, Change::Pop { end, most: 1 });
    let bring = |end, value: &str| step(&list, push(end, &[value]));
    let steps = vec![
        take(left),
        bring(left, "x"),
        take(left),
        take(left),
        bring(right, "y"),
        take(right),
        take(right),
        take(left),
        take(left),
    ];
    let answers = try_update(&one, steps).await.unwrap();
    let taken = answers.into_iter().flat_map(|answer| answer.members);
    let taken: Vec<Scalar> = taken.filter_map(|taken| taken.value).collect();
    assert_eq!(taken, ["a", "x", "b", "y", "d", "c"].map(text));
}
