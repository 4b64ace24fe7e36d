import com.google.protobuf.ByteString;
import com.google.protobuf.UnknownFieldSet;
import io.grpc.CallCredentials;
import io.grpc.CallOptions;
import io.grpc.ClientInterceptor;
import io.grpc.ManagedChannel;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.stub.ClientCalls;
import java.io.IOException;
import java.io.InputStream;
import java.io.UncheckedIOException;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Future;

/**
 * A client with the wrapper, and with those habits of jetcd 0.8 that matter to it. It begins each request in an executor.
 * It repeats some requests itself, in a thread that knows nothing of the caller. It reports each failed login as
 * UNAUTHENTICATED, and the failures of elections without their status.
 */
final class Client {
    final ManagedChannel channel;
    final Login login = new Login();
    ExecutorService executor = SafeRetries.executor();
    int ownRetries = 2;
    String password = "secret";

    /** Each attempt passes through the interceptor {@code below}. */
    Client(String address, ClientInterceptor below) {
        channel = ManagedChannelBuilder.forTarget(address).usePlaintext().intercept(below, new SafeRetries()).build();
    }

    /** Makes a request inside {@link SafeRetries#call}. */
    UnknownFieldSet wrapped(String method, Object... fields) throws Exception {
        return SafeRetries.call(40, () -> begin(method, fields).get());
    }

    /** Begins a request. Its fields are numbered from 1, and are strings, bytes, numbers or null. */
    Future<UnknownFieldSet> begin(String method, Object... fields) {
        CallOptions options = CallOptions.DEFAULT.withWaitForReady().withCallCredentials(password == null ? null : login);
        Callable<UnknownFieldSet> attempt = () -> ClientCalls.blockingUnaryCall(channel, method(method), options, message(fields));
        CompletableFuture<UnknownFieldSet> outcome = new CompletableFuture<>();
        executor.execute(() -> attempt(method, attempt, ownRetries, outcome));
        return outcome;
    }

    private void attempt(String method, Callable<UnknownFieldSet> attempt, int retries, CompletableFuture<UnknownFieldSet> outcome) {
        try {
            outcome.complete(attempt.call());
        } catch (Exception error) {
            Status status = Status.fromThrowable(error);
            boolean isExpired = "etcdserver: invalid auth token".equals(status.getDescription());
            if (isExpired) {
                login.refresh();
            }
            if (retries > 0 && (isExpired || status.getCode() == Status.Code.UNAVAILABLE && method.contains("Lease"))) {
                new Thread(() -> attempt(method, attempt, retries - 1, outcome)).start();
            } else {
                outcome.completeExceptionally(method.contains("Election") ? new Exception(error.getMessage()) : error);
            }
        }
    }

    final class Login extends CallCredentials {
        volatile String token;

        public void refresh() {
            token = null;
        }

        @Override
        public void applyRequestMetadata(RequestInfo request, Executor executor, MetadataApplier applier) {
            String known = token;
            if (known != null) {
                apply(known, applier);
                return;
            }
            MethodDescriptor<UnknownFieldSet, UnknownFieldSet> method = method("etcdserverpb.Auth/Authenticate");
            var answer = ClientCalls.futureUnaryCall(channel.newCall(method, CallOptions.DEFAULT), message("root", password));
            answer.addListener(() -> {
                try {
                    String fresh = bytes(answer.get(), 2).toStringUtf8();
                    token = fresh;
                    apply(fresh, applier);
                } catch (ExecutionException | InterruptedException error) {
                    applier.fail(Status.UNAUTHENTICATED.withCause(error.getCause()));
                }
            }, Runnable::run);
        }

        private void apply(String value, MetadataApplier applier) {
            Metadata fields = new Metadata();
            fields.put(Metadata.Key.of("token", Metadata.ASCII_STRING_MARSHALLER), value);
            applier.apply(fields);
        }

        @Override
        public void thisUsesUnstableApi() {}
    }

    static ByteString bytes(UnknownFieldSet message, int field) {
        return message.getField(field).getLengthDelimitedList().get(0);
    }

    /** Returns a number from a message, or from the messages that are nested in it. */
    static long number(UnknownFieldSet message, int... path) throws IOException {
        for (int depth = 0; depth < path.length - 1; depth++) {
            message = UnknownFieldSet.parseFrom(bytes(message, path[depth]));
        }
        return message.getField(path[path.length - 1]).getVarintList().get(0);
    }

    private static UnknownFieldSet message(Object... fields) {
        UnknownFieldSet.Builder message = UnknownFieldSet.newBuilder();
        for (int index = 0; index < fields.length; index++) {
            Object value = fields[index] instanceof String text ? ByteString.copyFromUtf8(text) : fields[index];
            if (value instanceof Number number) {
                message.addField(index + 1, UnknownFieldSet.Field.newBuilder().addVarint(number.longValue()).build());
            } else if (value instanceof ByteString bytes) {
                message.addField(index + 1, UnknownFieldSet.Field.newBuilder().addLengthDelimited(bytes).build());
            }
        }
        return message.build();
    }

    private static MethodDescriptor<UnknownFieldSet, UnknownFieldSet> method(String name) {
        return MethodDescriptor.newBuilder(ANY_MESSAGE, ANY_MESSAGE)
                .setType(MethodDescriptor.MethodType.UNARY)
                .setFullMethodName(name)
                .build();
    }

    private static final MethodDescriptor.Marshaller<UnknownFieldSet> ANY_MESSAGE = new MethodDescriptor.Marshaller<>() {
        @Override
        public InputStream stream(UnknownFieldSet message) {
            return message.toByteString().newInput();
        }

        @Override
        public UnknownFieldSet parse(InputStream bytes) {
            try {
                return UnknownFieldSet.parseFrom(bytes);
            } catch (IOException error) {
                throw new UncheckedIOException(error);
            }
        }
    };
}
