import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ClientInterceptors;
import io.grpc.ForwardingClientCall;
import io.grpc.ForwardingClientCallListener;
import io.grpc.ManagedChannelBuilder;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.stub.ClientCalls;
import java.io.ByteArrayInputStream;
import java.io.InputStream;
import java.util.ArrayDeque;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;

/** Puts a key through the wrapper, and prints the outcome: {@code SafeRetriesTest ADDRESS MODE}. The key is the mode. */
final class SafeRetriesTest {
    private SafeRetriesTest() {}

    public static void main(String[] arguments) throws Exception {
        Channel plain = ManagedChannelBuilder.forTarget(arguments[0]).usePlaintext().build();
        String mode = arguments[1];
        Channel lossy = ClientInterceptors.intercept(plain, new Losses(Status.UNAVAILABLE, Status.UNAUTHENTICATED));
        Channel channel = ClientInterceptors.intercept(mode.equals("stream") ? plain : lossy, new SafeRetries());
        Callable<String> put = () -> ClientCalls.blockingUnaryCall(channel, PUT, CallOptions.DEFAULT, mode);
        ExecutorService executor = mode.equals("executor") ? SafeRetries.executor() : Executors.newCachedThreadPool();
        try {
            int count = 0;
            // A stream of puts lasts until standard input has a byte.
            do {
                SafeRetries.call(120, mode.endsWith("executor") ? () -> executor.submit(put).get() : put);
                count++;
            } while (mode.equals("stream") && System.in.available() == 0);
            System.out.println(count);
        } catch (Exception error) {
            System.out.println(Status.fromThrowable(error).getCode());
        }
        System.exit(0);
    }

    /** Encodes a PutRequest with a short key, and ignores the response. */
    private static final MethodDescriptor.Marshaller<String> KEY = new MethodDescriptor.Marshaller<>() {
        @Override
        public InputStream stream(String key) {
            return new ByteArrayInputStream(("\n" + (char) key.length() + key).getBytes());
        }

        @Override
        public String parse(InputStream bytes) {
            return "";
        }
    };

    private static final MethodDescriptor<String, String> PUT = MethodDescriptor.newBuilder(KEY, KEY)
            .setType(MethodDescriptor.MethodType.UNARY)
            .setFullMethodName("etcdserverpb.KV/Put")
            .build();

    /** Replaces the first successes of a put by failures. */
    private static final class Losses implements ClientInterceptor {
        private final Queue<Status> failures;

        Losses(Status... failures) {
            this.failures = new ArrayDeque<>(List.of(failures));
        }

        @Override
        public <Q, R> ClientCall<Q, R> interceptCall(MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
            return new ForwardingClientCall.SimpleForwardingClientCall<>(next.newCall(method, options)) {
                @Override
                public void start(Listener<R> listener, Metadata fields) {
                    super.start(new ForwardingClientCallListener.SimpleForwardingClientCallListener<>(listener) {
                        @Override
                        public void onClose(Status status, Metadata trailers) {
                            boolean isLost = PUT.equals(method) && status.isOk() && !failures.isEmpty();
                            super.onClose(isLost ? failures.remove() : status, trailers);
                        }
                    }, fields);
                }
            };
        }
    }
}
