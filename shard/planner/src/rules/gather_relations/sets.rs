//! Which relations of a query one cell can join, and which conjuncts go there with them.

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use pg_raw_parse::raw::BoolExprType;
use synapse_shard_sql::tree::{conjuncts, is_star, operands, own_nodes};

use super::used_by;
use crate::model::{Column, Conjunct, ItemId, Meaning, QueryId, Seat, Source, Test, Trait, Use};
use crate::place::{Freedom, Meeting, Site};
use crate::plan::Depth;
use crate::planner::Planner;
use crate::refusal::Result;

/// Relations that become one fragment.
pub(super) struct Set<'a> {
    /// In the order of the text.
    pub(super) members: Vec<ItemId>,
    pub(super) meeting: Meeting,
    /// By their place in the query.
    pub(super) conjuncts: Vec<usize>,
    /// What conjuncts with `OR` say of them alone, which stay in the final query: for each arm, some of its conjuncts.
    pub(super) implied: Vec<Vec<Vec<Node<'a>>>>,
}

pub(super) fn set_around<'a>(
    planner: &Planner<'_, 'a>,
    id: QueryId,
    seed: ItemId,
    open: &mut Vec<ItemId>,
) -> Result<Set<'a>> {
    let (placed, query) = (planner.placer.item(seed)?, &planner.model[id]);
    let mut set = Set {
        members: vec![seed],
        meeting: Meeting {
            site: placed.site,
            anchor: (placed.site == Site::Split).then_some(seed),
            ..Meeting::default()
        },
        conjuncts: Vec::new(),
        implied: Vec::new(),
    };
    planner.placer.add_colocated(seed, placed, &mut set.meeting);
    let used = used_by(planner, id, &BTreeSet::new());
    let can_join = |item: ItemId| !planner.model[item].is_hidden && !used.contains(&Use::Row(item));
    if planner.settings.depth == Depth::Best
        && planner.model[seed].seat == Seat::Trunk
        && can_join(seed)
        && can_spell_stars(planner, id)
    {
        while let Some(at) = open
            .iter()
            .position(|item| can_join(*item) && joins(planner, id, *item, &mut set))
        {
            open.remove(at);
        }
    }
    for (at, conjunct) in query.conjuncts.iter().enumerate() {
        let is_of_seed = set.members.len() == 1 && conjunct.filters.contains(&seed);
        let is_of_trunk =
            conjunct.seat == Seat::Trunk && planner.model[seed].seat == Seat::Trunk && query.select().is_some();
        if (is_of_seed || is_of_trunk) && pushes(planner, &conjunct.test, &set.members, &mut set.meeting) {
            set.conjuncts.push(at);
        } else if (is_of_seed || is_of_trunk) && planner.settings.depth == Depth::Best {
            set.implied.extend(implied_by(planner, conjunct, &set));
        }
    }
    Ok(set)
}

fn implied_by<'a>(planner: &Planner<'_, 'a>, conjunct: &Conjunct<'a>, set: &Set<'a>) -> Option<Vec<Vec<Node<'a>>>> {
    let belongs = |node: &Node<'a>| {
        let mut meeting = set.meeting.clone();
        let is_plain = |inner| {
            !matches!(inner, Node::SubLink(_))
                && planner
                    .model
                    .meaning(inner)
                    .is_none_or(|meaning| meaning.uses.len() == 1)
        };
        own_nodes(*node).all(is_plain)
            && pushes(planner, &Test::Node(*node), &set.members, &mut meeting)
            && meeting.site == set.meeting.site
    };
    let of_arm = |arm| Some(Vec::from_iter(conjuncts(arm).into_iter().filter(belongs))).filter(|own| !own.is_empty());
    operands(conjunct.node()?, BoolExprType::OR_EXPR)
        .into_iter()
        .map(of_arm)
        .collect()
}

/// A fragment of several relations adds columns, which a `*` would show.
fn can_spell_stars(planner: &Planner<'_, '_>, id: QueryId) -> bool {
    let (query, has_name) = (&planner.model[id], |meaning: &Meaning| {
        planner.model.name_of_meaning(meaning).is_some()
    });
    let mut stars = query.outputs.iter().filter(|output| is_star(output.node));
    query.select().is_some()
        && !query.is(Trait::Open)
        && stars.all(|output| output.meaning.as_ref().is_some_and(has_name))
}

/// Adds an item if that adds no rows, or joins by shard keys.
fn joins<'a>(planner: &Planner<'_, 'a>, id: QueryId, item: ItemId, set: &mut Set<'a>) -> bool {
    let (seat, Ok(placed)) = (planner.model[item].seat, planner.placer.item(item)) else {
        return false;
    };
    let (mut members, mut meeting) = ([&set.members[..], &[item]].concat(), set.meeting.clone());
    let belongs = |(_, conjunct): &(usize, &Conjunct<'_>)| conjunct.seat == seat && conjunct.restricts.contains(&item);
    let own = Vec::from_iter(planner.model[id].conjuncts.iter().enumerate().filter(belongs));
    let before = meeting.clone();
    let pushed = own
        .iter()
        .map(|(_, conjunct)| *conjunct)
        .filter(|conjunct| pushes(planner, &conjunct.test, &members, &mut before.clone()));
    let is_joined = match meeting.site.and(placed.site) {
        _ if seat == Seat::Nullable => false,
        _ if placed.site == Site::Split => {
            meeting.site == Site::Split && planner.placer.is_joined(item, &placed, pushed, &meeting.colocated)
        }
        Some(site) => {
            meeting.site = site;
            has_primary_key(
                planner,
                item,
                &Vec::from_iter(planner.placer.pairs(item, pushed).into_iter().map(|[column, _]| column)),
            )
        }
        None => false,
    };
    planner.placer.add_colocated(item, placed, &mut meeting);
    let on = own.iter().filter(|_| seat == Seat::Left);
    if !is_joined
        || !on
            .clone()
            .all(|(_, conjunct)| pushes(planner, &conjunct.test, &members, &mut meeting))
    {
        return false;
    }
    members.sort();
    (set.members, set.meeting) = (members, meeting);
    set.conjuncts.extend(on.map(|(at, _)| *at));
    true
}

pub(super) fn has_primary_key(planner: &Planner<'_, '_>, item: ItemId, columns: &[Column]) -> bool {
    let Source::Table(table) = planner.model[item].source else {
        return false;
    };
    let mut key = table
        .columns
        .iter()
        .enumerate()
        .filter(|(_, column)| column.is_in_primary_key)
        .peekable();
    key.peek().is_some() && key.all(|(at, _)| columns.contains(&Column { item, at }))
}

/// Whether a conjunct can stand in the fragment of these relations. If so, the meeting has what it needs.
fn pushes<'a>(planner: &Planner<'_, 'a>, test: &Test<'a>, members: &[ItemId], meeting: &mut Meeting) -> bool {
    let (model, mut tried) = (planner.model, meeting.clone());
    let is_member = |used: &Use| members.contains(&used.item()) && !model[used.item()].is_hidden;
    let uses = model.uses_of_test(test);
    let is_plain = match *test {
        Test::Using(_) => model.equality(test).is_some(),
        Test::Node(root) => own_nodes(root).all(|node| match (model.meaning(node), model.subquery(node)) {
            (Some(meaning), _) => meaning.uses.len() == 1 || meaning.exact.is_some() || members.len() == 1,
            // A column that `USING` has merged has no name in the fragment.
            (_, Some(_)) => planner.settings.depth == Depth::Best && !has_using(planner, model[members[0]].level),
            (None, None) => true,
        }),
    };
    let is_pushed = is_plain
        && !uses.is_empty()
        && uses.iter().all(is_member)
        && planner.placer.conjunct_runs(test, &mut tried, Freedom::None).is_ok();
    if is_pushed {
        *meeting = tried;
    }
    is_pushed
}

fn has_using(planner: &Planner<'_, '_>, id: QueryId) -> bool {
    planner.model[id]
        .conjuncts
        .iter()
        .any(|conjunct| conjunct.node().is_none())
}
