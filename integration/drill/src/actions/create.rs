//! New keyspaces, types and tables, and dropped ones that are created again, the same or nearly the same.

use super::{Action, when, write};
use crate::{
    draw,
    drill::Drill,
    failure::Outcome,
    model::{
        keyspace::{Keyspace, Table},
        ring::Replication,
        schema::{Definition, KEYSPACE},
        value::UserType,
    },
};

const TABLES_MAX: usize = 3;

pub const CREATE: Action = Action {
    weight: |drill| match drill.table_names().count() {
        _ if !drill.could_serve() => 0,
        0 => 30,
        tables => when(tables < TABLES_MAX, 3),
    },
    run: |drill| {
        let dropped = drill.snapshots.iter().rev().find(|snapshot| drill.table(&snapshot.name).is_none());
        match dropped.map(|it| (it.name.clone(), it.table.definition.clone())).filter(|_| drill.dice.percent(60)) {
            Some((name, definition)) => again(drill, &name, definition),
            None => table(drill),
        }
    },
    is_optional: false,
};

/// Creates a table of a new name with rows, and some user types first.
pub fn table(drill: &mut Drill) -> Outcome {
    keyspace(drill)?;
    for name in ["a", "b"] {
        if drill.dice.percent(60) && !drill.keyspace_mut().types.contains_key(name) {
            let (identity, inner) = (drill.next_serial(), drill.keyspace_mut().user_types());
            let inner = if name == "a" { Vec::new() } else { inner };
            let user = draw::schema::user_type(&mut drill.dice, name, identity, &inner);
            create_type(drill, user)?;
        }
    }
    let (name, user_types) = (drill.fresh_name("t"), drill.keyspace_mut().user_types());
    let short_grace = drill.is_sealed.then(|| u64::from(drill.fleet.is_some() && drill.dice.percent(80)));
    let definition = draw::schema::table(&mut drill.dice, &user_types, short_grace);
    create_table(drill, &name, definition)?;
    write::burst(drill, &name, 12)
}

/// Creates a dropped table again. The types that only it used may be dropped and created again too.
pub fn again(drill: &mut Drill, name: &str, mut definition: Definition) -> Outcome {
    keyspace(drill)?;
    if drill.dice.percent(60) {
        drop_unused_types(drill)?;
    }
    let fresh_name = drill.fresh_name("x");
    draw::schema::vary_table(&mut drill.dice, &mut definition, fresh_name);
    let mut outcome = Ok(());
    definition.each_user_type(&mut |user| {
        if let Some(present) = drill.keyspace_mut().types.get(&user.name) {
            *user = present.clone();
        } else if outcome.is_ok() {
            let fresh_name = drill.fresh_name("f");
            if drill.dice.percent(60) {
                draw::schema::vary_type(&mut drill.dice, user, fresh_name);
            }
            user.identity = drill.next_serial();
            outcome = create_type(drill, user.clone());
        }
    });
    outcome?;
    create_table(drill, name, definition)?;
    drill.count("tables created again");
    if drill.dice.percent(60) { write::burst(drill, name, 5) } else { Ok(()) }
}

pub fn drop_unused_types(drill: &mut Drill) -> Outcome {
    let unused = |keyspace: &Keyspace| keyspace.types.keys().find(|name| !keyspace.is_used(name)).cloned();
    while let Some(name) = unused(drill.keyspace_mut()) {
        drill.execute(&format!("DROP TYPE {KEYSPACE}.{name}"))?;
        drill.keyspace_mut().types.remove(&name);
    }
    Ok(())
}

pub fn index(drill: &mut Drill, table: &str, column: &str) -> Outcome {
    let (name, using) = (drill.fresh_name("i"), drill.dice.pick(&["", " USING 'sai'"]));
    drill.execute(&format!("CREATE INDEX {name} ON {KEYSPACE}.{table} ({column}){using}"))?;
    drill.count("views created");
    crate::views::create(drill, &format!("view_{name}"), table, column, using.is_empty())
}

pub fn keyspace(drill: &mut Drill) -> Outcome {
    if drill.keyspace.is_none() {
        let replication = if drill.fleet.is_none() && drill.cluster.is_whole() {
            Replication::Simple(drill.dice.pick(&[1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3]))
        } else {
            drill.replication()
        };
        drill.execute(&format!("CREATE KEYSPACE {KEYSPACE} WITH replication = {}", replication.cql()))?;
        drill.keyspace = Some(Keyspace::new(replication));
        drill.cluster.check_replicas(replication)?;
    }
    Ok(())
}

pub fn create_type(drill: &mut Drill, user: UserType) -> Outcome {
    drill.execute(&user.create_type())?;
    drill.keyspace_mut().types.insert(user.name.clone(), user);
    Ok(())
}

pub fn create_table(drill: &mut Drill, name: &str, definition: Definition) -> Outcome {
    let mut statement = definition.create_table(name);
    if drill.is_audited {
        statement += if statement.contains(" WITH ") { " AND audit = 'all'" } else { " WITH audit = 'all'" };
    }
    drill.execute(&statement)?;
    definition.columns.iter().filter(|it| it.is_indexed).try_for_each(|it| index(drill, name, &it.name))?;
    let table = Table::new(definition, drill.next_serial(), drill.cluster.down());
    drill.keyspace_mut().tables.insert(name.into(), table);
    Ok(())
}
