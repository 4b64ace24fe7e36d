import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.Context;
import io.grpc.Deadline;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.io.InputStream;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** Safe retries for a gRPC client of raftkv. Copy this file into your program, and give each client one instance. */
public final class SafeRetries implements ClientInterceptor {
    // The cluster keeps a key for longer than a call can last.
    private static final String KEY_SECONDS = "300";
    private static final long LONGEST_CALL_SECONDS = 120;
    private static final Context.Key<Attempt> ATTEMPT = Context.key("raftkv-attempt");

    private volatile Boolean honoursKeys;

    private static final class Attempt {
        String key;
        Deadline deadline;
        volatile boolean mayRepeat;
    }

    /** Runs a blocking call that makes one request, and repeats it for up to this time. A write is applied once. */
    public static <T> T call(long seconds, Callable<T> request) throws Exception {
        Deadline end = Deadline.after(Math.min(seconds, LONGEST_CALL_SECONDS), TimeUnit.SECONDS);
        String key = UUID.randomUUID().toString();
        for (long limit = 3; ; Thread.sleep(100)) {
            Attempt attempt = new Attempt();
            attempt.key = key;
            attempt.deadline = end.minimum(Deadline.after(limit, TimeUnit.SECONDS));
            try {
                return Context.current().withValue(ATTEMPT, attempt).call(request);
            } catch (Exception error) {
                Status.Code code = Status.fromThrowable(error).getCode();
                boolean isTemporary = code == Status.Code.UNAVAILABLE || code == Status.Code.DEADLINE_EXCEEDED;
                // A request with an expired token had no effect, and the client logs in again for the next one.
                if (end.isExpired() || !(isTemporary && attempt.mayRepeat || code == Status.Code.UNAUTHENTICATED)) {
                    throw error;
                }
                limit *= code == Status.Code.DEADLINE_EXCEEDED ? 2 : 1;
            }
        }
    }

    /** Returns an executor that passes the key on, for a client that begins its requests in other threads. */
    public static ExecutorService executor() {
        return new ThreadPoolExecutor(0, Integer.MAX_VALUE, 60, TimeUnit.SECONDS, new SynchronousQueue<>()) {
            @Override
            public void execute(Runnable task) {
                super.execute(Context.current().wrap(task));
            }
        };
    }

    @Override
    public <Q, R> ClientCall<Q, R> interceptCall(MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
        Attempt attempt = ATTEMPT.get();
        if (attempt == null || method.getType() != MethodDescriptor.MethodType.UNARY) {
            return next.newCall(method, options);
        }
        // If the check throws, nothing has been sent.
        attempt.mayRepeat = true;
        attempt.mayRepeat = honoursKeys(next, attempt.deadline);
        if (!attempt.mayRepeat) {
            return next.newCall(method, options);
        }
        Metadata fields = new Metadata();
        fields.put(Metadata.Key.of("idempotency-key", Metadata.ASCII_STRING_MARSHALLER), attempt.key);
        fields.put(Metadata.Key.of("idempotency-ttl", Metadata.ASCII_STRING_MARSHALLER), KEY_SECONDS);
        ClientInterceptor keyed = MetadataUtils.newAttachHeadersInterceptor(fields);
        return keyed.interceptCall(method, options.withDeadline(attempt.deadline), next);
    }

    /** Asks once whether the whole cluster honours idempotency keys. etcd does not. */
    private boolean honoursKeys(Channel channel, Deadline deadline) {
        if (honoursKeys == null) {
            MethodDescriptor<Boolean, Boolean> check = MethodDescriptor.newBuilder(new Empty(), new Empty())
                    .setType(MethodDescriptor.MethodType.UNARY)
                    .setFullMethodName("raftkv.Idempotency/Check")
                    .build();
            try {
                honoursKeys = ClientCalls.blockingUnaryCall(channel, check, CallOptions.DEFAULT.withDeadline(deadline), true);
            } catch (StatusRuntimeException error) {
                Status.Code code = error.getStatus().getCode();
                if (code != Status.Code.UNIMPLEMENTED && code != Status.Code.FAILED_PRECONDITION) {
                    throw error;
                }
                honoursKeys = false;
            }
        }
        return honoursKeys;
    }

    private static final class Empty implements MethodDescriptor.Marshaller<Boolean> {
        @Override
        public InputStream stream(Boolean message) {
            return InputStream.nullInputStream();
        }

        @Override
        public Boolean parse(InputStream bytes) {
            return true;
        }
    }
}
