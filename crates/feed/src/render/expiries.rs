//! The expiries of single elements, in the shape of their column's JSON value.

use super::unfit;
use kula_kv::{PresentError, row::Member};
use kula_lattice::{CellId, CellView};
use kula_types::Timestamp;
use kula_values::{Type, parts, to_text};
use serde_json::{Map, Value};

/// The expiry of each element or field of a column. None if they all end together, which `expiries` tells.
pub(super) fn of_elements(
    Member { ty, value, .. }: Member<'_>,
    cells: &[(CellId, CellView)],
) -> Result<Option<Value>, PresentError> {
    let shown = || cells.iter().filter_map(|(id, cell)| Some((&id.path[..], cell.lww.as_ref()?.exp)));
    if shown().zip(shown().skip(1)).all(|((_, one), (_, other))| one == other) {
        return Ok(None);
    }
    if matches!(ty, Type::Set(_) | Type::List(_)) {
        return Ok(Some(shown().map(|(_, expiry)| expiry.map(Timestamp::to_rfc3339)).collect()));
    }
    // The keys come from the value, whose decimals are spelt as they were written.
    let (mut members, mut keys) = (Map::new(), parts(ty, value).map_err(unfit)?.step_by(2));
    for (path, expiry) in shown() {
        let (key, Some(expiry)) = (keys.next(), expiry) else { continue };
        let name = match ty {
            Type::Map(..) => {
                let text = key.map(|key| key.and_then(|key| to_text(key.ty, key.value.unwrap_or_default())));
                text.transpose().map_err(unfit)?
            }
            Type::User(user) => {
                let position = u16::from_be_bytes(path.try_into().map_err(unfit)?);
                user.fields.get(usize::from(position)).map(|field| field.name.as_str().to_owned())
            }
            _ => None,
        };
        members.extend(name.map(|name| (name, Value::from(expiry.to_rfc3339()))));
    }
    Ok(Some(members.into()))
}
