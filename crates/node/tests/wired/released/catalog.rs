//! The catalog's messages, beside `CreateTable` and `AlterTable`, which make the node's table.

use super::*;
use kula_catalog::{
    AdvanceSeals, AlterKeyspace, AlterType, CreateKeyspace, CreateType, DropKeyspace, DropTable, DropType, Restore,
};
use kula_placement::KeyspaceSettings;
use kula_schema::TypeChange;
use kula_types::{Horizon, Name, Seal};
use kula_values::Field;

#[test]
fn the_catalog_answers_as_it_did() {
    run(async |node| {
        let (catalog, schema, shop) = (&node.control.catalog, || node.control.schema.load(), || name::<Name>("shop"));
        let settings = KeyspaceSettings::default();
        let created = ask(|reply| catalog.tell(CreateKeyspace { name: shop(), settings, reply }).unwrap()).await;
        let settings = KeyspaceSettings::default();
        let altered = ask(|reply| catalog.tell(AlterKeyspace { name: shop(), settings, reply }).unwrap()).await;
        assert_eq!((created.unwrap().name, altered.unwrap().name), (shop(), shop()));

        let fields = vec![Field { name: name("street"), ty: Type::TEXT }];
        let create = |reply| CreateType { keyspace: shop(), name: name("address"), fields, reply };
        ask(|reply| catalog.tell(create(reply)).unwrap()).await.unwrap();
        for is_first in [true, false] {
            let change = TypeChange::Rename(vec![(name("street"), name("road"))]);
            let alter = |reply| AlterType { keyspace: shop(), name: name("address"), change, reply };
            assert_eq!(ask(|reply| catalog.tell(alter(reply)).unwrap()).await.is_ok(), is_first);
        }
        for is_first in [true, false] {
            let drop = |reply| DropType { keyspace: shop(), name: name("address"), reply };
            assert_eq!(ask(|reply| catalog.tell(drop(reply)).unwrap()).await.is_ok(), is_first);
        }

        let definition = TableDefinition::simple(name("carts"), TableKind::Lww, TableOptions::default());
        let (delta, table) = schema().create_table(&shop(), &definition, now()).unwrap();
        ask(|reply| catalog.tell(Restore { schema: Arc::new(delta), reply }).unwrap()).await.unwrap();
        let seal = Seal { opened: Some(Horizon { epoch: 1, date: now() }), ..Seal::default() };
        ask(|reply| catalog.tell(AdvanceSeals { tables: vec![table.id], seal, reply }).unwrap()).await.unwrap();
        assert_eq!(schema().table(table.id).unwrap().seal, seal);

        let drop = |reply| DropTable { keyspace: shop(), name: name::<Name>("carts").into(), reply };
        ask(|reply| catalog.tell(drop(reply)).unwrap()).await.unwrap();
        assert!(schema().is_dropped(table.id));
        ask(|reply| catalog.tell(DropKeyspace { name: shop(), reply }).unwrap()).await.unwrap();
        assert!(schema().keyspace("shop").is_none());
    });
}
