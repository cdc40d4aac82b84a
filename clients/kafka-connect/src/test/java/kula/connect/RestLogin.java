package kula.connect;

import jakarta.ws.rs.container.ContainerRequestContext;
import jakarta.ws.rs.container.ContainerRequestFilter;
import jakarta.ws.rs.core.Response;
import java.util.Map;
import org.apache.kafka.connect.rest.ConnectRestExtension;
import org.apache.kafka.connect.rest.ConnectRestExtensionContext;

/** For check.py: makes the worker's REST API ask for the header that its setting {@code check.authorization} has. */
public final class RestLogin implements ConnectRestExtension, ContainerRequestFilter {
    private String expected;

    @Override
    public void configure(Map<String, ?> settings) {
        expected = (String) settings.get("check.authorization");
    }

    @Override
    public void register(ConnectRestExtensionContext context) {
        context.configurable().register(this);
    }

    @Override
    public void filter(ContainerRequestContext request) {
        // Workers send these requests to each other without a login, and Connect checks their signatures itself.
        boolean isSigned = (request.getMethod() + " " + request.getUriInfo().getPath()).matches("PUT /?connectors/\\w+/fence|POST /?connectors/\\w+/tasks");
        if (!isSigned && !expected.equals(request.getHeaderString("Authorization"))) {
            request.abortWith(Response.status(Response.Status.UNAUTHORIZED).build());
        }
    }

    @Override
    public String version() {
        return "1";
    }

    @Override
    public void close() {}
}
