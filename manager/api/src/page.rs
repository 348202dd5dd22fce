//! Lists in bounded pieces, ordered by id.

use crate::problem::{Code, Problem};
use crate::schema::{IntoParams, ToSchema};
use serde::{Deserialize, Serialize};

/// The page size if a request has no `limit`.
pub const LIMIT_DEFAULT: usize = 100;
/// Keeps one answer within a few megabytes.
pub const LIMIT_MAX: usize = 1000;
/// No list is longer.
pub const OFFSET_MAX: usize = 1_000_000;

/// Which piece of a list.
#[derive(Clone, Debug, Default, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub struct PageParams {
    /// Maximum number of items, 1 to 1000; 100 if absent.
    pub limit: Option<usize>,
    /// Continue after this id: the `next` value of the previous page.
    pub after: Option<String>,
}

/// One page of a list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct Page<T> {
    pub items: Vec<T>,
    /// Set if there are more items. Pass it as `after` to get the next page.
    pub next: Option<String>,
}

pub fn check_limit(limit: Option<usize>) -> Result<usize, Problem> {
    match limit.unwrap_or(LIMIT_DEFAULT) {
        limit if (1..=LIMIT_MAX).contains(&limit) => Ok(limit),
        limit => Err(Problem::new(Code::Malformed, format!("limit is {limit}; expected 1 to {LIMIT_MAX}"))),
    }
}

/// For lists that are not ordered by id.
pub fn check_offset(offset: Option<usize>) -> Result<usize, Problem> {
    match offset.unwrap_or(0) {
        offset @ ..=OFFSET_MAX => Ok(offset),
        offset => Err(Problem::new(Code::Malformed, format!("offset is {offset}; expected 0 to {OFFSET_MAX}"))),
    }
}

/// Cuts a piece out of `all`, which is ordered by id.
pub fn cut<'a, Id, Item, View>(
    params: &PageParams,
    all: impl Iterator<Item = (Id, &'a Item)>,
    view: impl Fn(&'a Item) -> View,
) -> Result<Page<View>, Problem>
where
    Id: Ord + std::str::FromStr + std::fmt::Display,
    Item: 'a,
{
    let limit = check_limit(params.limit)?;
    let after = match params.after.as_deref().map(str::parse::<Id>) {
        None => None,
        Some(Ok(id)) => Some(id),
        Some(Err(_)) => {
            return Err(Problem::new(
                Code::Malformed,
                "after is not an id; expected the `next` value of the previous page",
            ));
        }
    };
    let mut rest = all.filter(|(id, _)| after.as_ref().is_none_or(|after| id > after));
    let mut items = Vec::new();
    let mut last = None;
    for (id, item) in rest.by_ref().take(limit) {
        items.push(view(item));
        last = Some(id);
    }
    let next = rest.next().and(last).map(|id| id.to_string());
    Ok(Page { items, next })
}
