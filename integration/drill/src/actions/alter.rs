//! Changes of tables and user types that keep their rows.

use super::{Action, create, when, write};
use crate::{
    draw,
    drill::Drill,
    failure::Outcome,
    model::{schema::KEYSPACE, value::Field},
};

pub const ALTER_TABLE: Action = Action {
    weight: |drill| when(drill.has_tables(), 5),
    run: |drill| {
        let name = drill.any_table();
        table(drill, &name)
    },
    is_optional: true,
};

pub const ALTER_TYPE: Action = Action {
    weight: |drill| when(drill.serves() && drill.keyspace.iter().any(|keyspace| !keyspace.types.is_empty()), 7),
    run: user_type,
    is_optional: true,
};

pub fn table(drill: &mut Drill, name: &str) -> Outcome {
    let definition = drill.table(name).unwrap().definition.clone();
    let (fresh, any) = (drill.fresh_name("x"), drill.dice.below(definition.columns.len()));
    let alter = format!("ALTER TABLE {KEYSPACE}.{name}");
    match drill.dice.below(6) {
        0..3 => {
            let names = Vec::from_iter(definition.key.iter().map(|column| column.name.clone()));
            for Rename { position, from, to } in renames(drill, &names, fresh) {
                drill.execute(&format!("{alter} RENAME {from} TO {to}"))?;
                drill.table_mut(name).definition.key[position].name = to;
            }
            drill.count("keys renamed");
        }
        3 if definition.columns.len() > 1 && !definition.columns[any].is_indexed => {
            let column = &definition.columns[any];
            drill.execute(&format!("{alter} DROP {}", column.name))?;
            drill.table_mut(name).log.drop_column(&column.name);
            drill.note_dropped_column(name);
            drill.table_mut(name).definition.columns.remove(any);
            if drill.dice.percent(40) && !definition.has_counters() {
                drill.execute(&format!("{alter} ADD {}", column.cql()))?;
                drill.table_mut(name).definition.columns.insert(any, column.clone());
            }
        }
        _ => {
            let user_types = drill.keyspace_mut().user_types();
            let column = draw::schema::column(&mut drill.dice, fresh, &definition, &user_types);
            drill.execute(&format!("{alter} ADD {}", column.cql()))?;
            if column.is_indexed {
                create::index(drill, name, &column.name)?;
            }
            drill.table_mut(name).definition.columns.push(column);
        }
    }
    if drill.dice.percent(50) { write::burst(drill, name, 4) } else { Ok(()) }
}

pub fn user_type(drill: &mut Drill) -> Outcome {
    let types = drill.keyspace_mut().types.clone();
    let Some(user) = drill.dice.any(types.values()) else { return Ok(()) };
    let (fresh, alter) = (drill.fresh_name("f"), format!("ALTER TYPE {KEYSPACE}.{}", user.name));
    if drill.dice.percent(60) && drill.keyspace_mut().can_grow(&user.name) {
        let field = Field { name: fresh, ty: draw::schema::scalar(&mut drill.dice) };
        drill.execute(&format!("{alter} ADD {} {}", field.name, field.ty.cql(true)))?;
        drill.keyspace_mut().alter_type(&user.name, |user| user.fields.push(field.clone()));
        drill.count("types grown");
    } else {
        let names = Vec::from_iter(user.fields.iter().map(|field| field.name.clone()));
        for Rename { position, from, to } in renames(drill, &names, fresh) {
            drill.execute(&format!("{alter} RENAME {from} TO {to}"))?;
            drill.keyspace_mut().alter_type(&user.name, |user| user.fields[position].name.clone_from(&to));
        }
        drill.count("types with fields renamed");
    }
    let users = drill.table_names().filter(|name| drill.table(name).unwrap().definition.uses(&user.name));
    Vec::from_iter(users).iter().try_for_each(|name| write::burst(drill, name, 4))
}

struct Rename {
    position: usize,
    from: String,
    to: String,
}

/// One name becomes the fresh one, or two change places by way of it.
fn renames(drill: &mut Drill, names: &[String], fresh: String) -> Vec<Rename> {
    let rename = |position, from: &String, to: &String| Rename { position, from: from.clone(), to: to.clone() };
    if names.len() > 1 && drill.dice.percent(35) {
        let (first, second) = drill.dice.two(names.len());
        let (one, other) = (&names[first], &names[second]);
        return vec![rename(first, one, &fresh), rename(second, other, one), rename(first, &fresh, other)];
    }
    let position = drill.dice.below(names.len());
    vec![rename(position, &names[position], &fresh)]
}
