//! Query parameters of requests.

use mews_admin_api::call::Call;
use percent_encoding::percent_decode;

use crate::error::AdminError;

/// The most buckets or keys in a page, with about 2 kB of memory each. Each page scans the node's
/// own tables.
pub(super) const LIST_MAX: usize = 10_000;

/// The default page of ListKeysInfo and ListBucketsInfo. Released clients take a page of another
/// size for the last.
pub(super) const INFO_LIST_DEFAULT: usize = 1000;

/// The parameters that a call takes, each at most once, and none empty. Anything else is an error:
/// to ignore it would hide a mistake of the client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct AdminQuery(Vec<(String, String)>);

impl AdminQuery {
    pub fn parse(call: Call, text: &[u8]) -> Result<Self, AdminError> {
        Self::parse_known(call.name(), call.parameters(), text)
    }

    /// Parses the query of a call or path with this `name`, which takes the parameters `accepted`.
    pub fn parse_known(name: &str, accepted: &[&str], text: &[u8]) -> Result<Self, AdminError> {
        let mut found: Vec<(String, String)> = Vec::new();
        for pair in text.split(|b| *b == b'&').filter(|pair| !pair.is_empty()) {
            let at = pair.iter().position(|b| *b == b'=').unwrap_or(pair.len());
            let key = decode_component(&pair[..at]);
            let value = decode_component(pair.get(at + 1..).unwrap_or(&[]));
            if !accepted.contains(&&*key) {
                return Err(AdminError::invalid(match accepted {
                    [] => format!("unknown parameter `{key}`: {name} takes no parameters"),
                    [one] => format!("unknown parameter `{key}`: {name} takes only `{one}`"),
                    several => {
                        let several = several.join("`, `");
                        format!("unknown parameter `{key}`: {name} takes `{several}`")
                    }
                }));
            }
            if value.is_empty() {
                return Err(AdminError::invalid(format!("the parameter `{key}` is empty")));
            }
            if found.iter().any(|(known, _)| *known == key) {
                return Err(AdminError::invalid(format!("duplicate parameter `{key}`")));
            }
            found.push((key, value));
        }
        Ok(Self(found))
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| &**value)
    }

    /// The name and value of the given parameter. Fails unless exactly one of `names` is given.
    pub fn one_of(&self, names: &[&'static str]) -> Result<(&'static str, &str), AdminError> {
        let mut given = names.iter().filter_map(|name| Some((*name, self.get(name)?)));
        match (given.next(), given.next()) {
            (Some(one), None) => Ok(one),
            _ => Err(AdminError::invalid(format!(
                "expected exactly one of the parameters `{}`",
                names.join("`, `")
            ))),
        }
    }

    /// Whether a parameter is `true`. The default is `false`.
    pub fn is_set(&self, name: &str) -> Result<bool, AdminError> {
        match self.get(name) {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(other) => Err(AdminError::invalid(format!(
                "`{name}` must be `true` or `false`, not `{other}`"
            ))),
        }
    }

    /// The page of a list that `offset` and `limit` select, with `default` entries if there is no
    /// `limit`.
    pub fn page(&self, default: usize) -> Result<Pagination, AdminError> {
        let number = |name: &str| {
            let number = self.get(name).map(|text| text.parse::<usize>());
            number
                .transpose()
                .map_err(|_| AdminError::invalid(format!("`{name}` must be a whole number")))
        };
        // Garage takes an ID. A key's ID may consist of digits, but then counts as a position.
        let offset = number("offset").ok().flatten();
        let first_id = if offset.is_none() { self.get("offset").unwrap_or_default() } else { "" };
        let limit = number("limit")?.unwrap_or(default);
        if limit > LIST_MAX {
            return Err(AdminError::invalid(format!("`limit` must be at most {LIST_MAX}")));
        }
        Ok(Pagination { offset: offset.unwrap_or_default(), first_id: first_id.to_owned(), limit })
    }

    /// The value of a required parameter.
    pub fn require(&self, name: &str) -> Result<&str, AdminError> {
        self.get(name).ok_or_else(|| AdminError::invalid(format!("missing parameter `{name}`")))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Pagination {
    offset: usize,
    /// The page has no entry with a lower ID.
    first_id: String,
    limit: usize,
}

impl Pagination {
    /// Counts the next entry of the whole list, which is sorted by ID, and says whether the page
    /// has it.
    pub fn admit_next(&mut self, id: &str) -> bool {
        if *id < *self.first_id {
            return false;
        }
        if self.offset > 0 {
            self.offset -= 1;
            return false;
        }
        let has_room = self.limit > 0;
        self.limit = self.limit.saturating_sub(1);
        has_room
    }
}

/// Decodes a name or a value. `+` stands for a space.
fn decode_component(part: &[u8]) -> String {
    let part: Vec<u8> = part.iter().map(|b| if *b == b'+' { b' ' } else { *b }).collect();
    percent_decode(&part).decode_utf8_lossy().into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_empty_and_duplicate_parameters_are_refused() {
        let ask =
            |call, text: &str| AdminQuery::parse(call, text.as_bytes()).map_err(|e| e.message);
        let node = |text: &str| {
            ask(Call::GetNodeInfo, text).map(|query| query.get("node").map(str::to_owned))
        };
        assert_eq!(node(""), Ok(None));
        assert_eq!(node("node=*"), Ok(Some("*".to_owned())));
        assert_eq!(node("&node=a%20b+c&"), Ok(Some("a b c".to_owned())));
        for text in ["nodes=*", "node=", "node", "node=1&node=2", "node=1&id=2"] {
            assert!(node(text).is_err(), "{text}");
        }
        assert!(ask(Call::GetClusterStatus, "").is_ok());
        let refused = ask(Call::GetClusterStatus, "node=*").expect_err("it takes none");
        assert!(refused.contains("takes no parameters"), "{refused}");
        let refused = ask(Call::GetAdminTokenInfo, "name=x").expect_err("it takes others");
        assert!(
            refused.contains("unknown parameter `name`: GetAdminTokenInfo takes `id`, `search`"),
            "{refused}"
        );
        let query = ask(Call::DeleteAdminToken, "").expect("nothing is given");
        assert!(
            query
                .require("id")
                .is_err_and(|error| error.message.contains("missing parameter `id`"))
        );
    }
}
