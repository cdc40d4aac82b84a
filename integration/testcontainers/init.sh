#!/bin/sh
# The forms of cqlsh that scripts use. As in cqlsh, a failed statement gives exit code 2 and the next one still runs.
set -e
cqlsh localhost 9042 -ucassandra --password=cassandra --request-timeout 600 -k shop -e "UPDATE stock SET quantity = 4 WHERE item = 'tea'"
code=0
echo "DROP TABLE shop.none; INSERT INTO shop.stock (item, quantity) VALUES ('eggs', 5);" | cqlsh || code=$?
[ $code = 2 ]
if cqlsh --ssl -e 'SELECT now() FROM system.local'; then exit 1; fi
