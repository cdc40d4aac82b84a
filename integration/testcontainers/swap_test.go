package swap

import (
	"io"
	"os"
	"strings"
	"testing"

	"github.com/gocql/gocql"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/wait"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestTheImageDoesWhatTheCassandraModuleAsks(t *testing.T) {
	isBootstrapped := func(output io.Reader) bool {
		text, err := io.ReadAll(output)
		return err == nil && strings.Contains(string(text), "COMPLETED")
	}
	query := wait.ForExec([]string{"cqlsh", "-e", "SELECT bootstrapped FROM system.local"})
	container, err := testcontainers.Run(t.Context(), os.Getenv("IMAGE"),
		testcontainers.WithExposedPorts("9042/tcp"),
		testcontainers.WithEnv(map[string]string{"CASSANDRA_DC": "datacenter1"}),
		testcontainers.WithFiles(
			testcontainers.ContainerFile{HostFilePath: "init.cql", ContainerFilePath: "/init.cql", FileMode: 0o755},
			testcontainers.ContainerFile{HostFilePath: "init.sh", ContainerFilePath: "/init.sh", FileMode: 0o755}),
		testcontainers.WithWaitStrategy(wait.ForListeningPort("9042/tcp"), query.WithResponseMatcher(isBootstrapped)))
	testcontainers.CleanupContainer(t, container)
	must(t, err)
	for _, command := range [][]string{{"cqlsh", "-f", "/init.cql"}, {"/bin/sh", "/init.sh"}} {
		code, output, err := container.Exec(t.Context(), command)
		must(t, err)
		if text, _ := io.ReadAll(output); code != 0 {
			t.Fatalf("%v: %d: %s", command, code, text)
		}
	}

	address, err := container.PortEndpoint(t.Context(), "9042/tcp", "")
	must(t, err)
	session, err := gocql.NewCluster(address).CreateSession()
	must(t, err)
	defer session.Close()
	var sum int
	must(t, session.Query("SELECT sum(quantity) FROM shop.stock").Scan(&sum))
	if sum != 3+4+5 {
		t.Fatalf("the scripts have left a sum of %d", sum)
	}
}
