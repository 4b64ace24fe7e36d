import static java.util.concurrent.TimeUnit.NANOSECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;

import io.grpc.CallCredentials;
import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.ClientInterceptors;
import io.grpc.Context;
import io.grpc.Deadline;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.MetadataUtils;
import java.io.InputStream;
import java.lang.reflect.Method;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * Safe retries for jetcd at a raftkv cluster. Copy this file into your program, and give each client one instance.
 *
 * <p>All attempts of a request are made inside the interceptor. jetcd sees only the last outcome, and so has no reason to
 * repeat a write itself, which would lose the idempotency key.
 */
public final class SafeRetries implements ClientInterceptor {
    // The cluster keeps a key for longer than a write can last.
    private static final String KEY_SECONDS = "300";
    private static final long LONGEST_WRITE_SECONDS = 120;
    // A node that has not answered in this time may be paused or cut off.
    private static final long PATIENCE_SECONDS = 3;
    private static final Set<String> READS = Set.of("etcdserverpb.KV/Range", "etcdserverpb.Lease/LeaseTimeToLive");
    private static final Set<String> WRITES = Set.of("etcdserverpb.KV/Put", "etcdserverpb.KV/DeleteRange",
            "etcdserverpb.KV/Txn", "etcdserverpb.Lease/LeaseGrant", "etcdserverpb.Lease/LeaseRevoke");
    // This is not kept in gRPC's context, which a watch would carry on to the requests of its listener.
    private static final ThreadLocal<Caller> CALLER = new ThreadLocal<>();
    private static final ExecutorService THREADS = Executors.newCachedThreadPool(SafeRetries::daemon);

    private volatile Boolean honoursKeys;

    private static final class Caller {
        final CompletableFuture<Void> hasLeft = new CompletableFuture<>();
        Deadline deadline;
    }

    /** Runs code that makes a request and waits for it. The request gets this much time. A write is applied once. */
    public static <T> T call(long seconds, Callable<T> request) throws Exception {
        Caller caller = new Caller();
        caller.deadline = Deadline.after(seconds, SECONDS);
        Caller outer = CALLER.get();
        CALLER.set(caller);
        try {
            return request.call();
        } finally {
            CALLER.set(outer);
            caller.hasLeft.complete(null);
        }
    }

    /** Returns an executor that tells the interceptor which {@link #call} a request belongs to. */
    public static ExecutorService executor() {
        return new ThreadPoolExecutor(0, Integer.MAX_VALUE, 60, SECONDS, new SynchronousQueue<>(), SafeRetries::daemon) {
            @Override
            public void execute(Runnable task) {
                Caller caller = CALLER.get();
                super.execute(() -> {
                    CALLER.set(caller);
                    task.run();
                });
            }
        };
    }

    private static Thread daemon(Runnable task) {
        Thread thread = new Thread(task, "raftkv-retries");
        thread.setDaemon(true);
        return thread;
    }

    @Override
    public <Q, R> ClientCall<Q, R> interceptCall(MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
        Caller caller = CALLER.get();
        if (caller == null || method.getType() != MethodDescriptor.MethodType.UNARY) {
            return next.newCall(method, options);
        }
        Context.CancellableContext context = Context.current().withCancellation();
        caller.hasLeft.thenRun(context::close);
        Executor callbacks = Context.current().fixedContextExecutor(Objects.requireNonNullElse(options.getExecutor(), Runnable::run));
        return new ClientCall<>() {
            private Listener<R> listener;
            private Metadata fields;

            @Override
            public void start(Listener<R> listener, Metadata fields) {
                this.listener = listener;
                this.fields = fields;
            }

            @Override
            public void sendMessage(Q message) {
                Request<Q, R> request = new Request<>(next, method, until(caller.deadline, options), message);
                THREADS.execute(context.wrap(() -> {
                    try {
                        R response = send(request, fields);
                        callbacks.execute(() -> {
                            listener.onHeaders(new Metadata());
                            listener.onMessage(response);
                            listener.onClose(Status.OK, new Metadata());
                        });
                    } catch (Exception error) {
                        callbacks.execute(() -> listener.onClose(Status.fromThrowable(error), new Metadata()));
                    }
                }));
            }

            @Override
            public void cancel(String message, Throwable cause) {
                context.cancel(cause);
            }

            @Override
            public void request(int count) {}

            @Override
            public void halfClose() {}
        };
    }

    private <Q, R> R send(Request<Q, R> request, Metadata fields) throws Exception {
        String name = request.method.getFullMethodName();
        boolean hasKey = WRITES.contains(name) && honoursKeys(request.channel, request.options.getDeadline());
        if (hasKey) {
            fields.put(Metadata.Key.of("idempotency-key", Metadata.ASCII_STRING_MARSHALLER), UUID.randomUUID().toString());
            fields.put(Metadata.Key.of("idempotency-ttl", Metadata.ASCII_STRING_MARSHALLER), KEY_SECONDS);
            request.options = until(Deadline.after(LONGEST_WRITE_SECONDS, SECONDS), request.options);
        }
        request.channel = ClientInterceptors.intercept(request.channel, MetadataUtils.newAttachHeadersInterceptor(fields));
        request.isRepeatable = hasKey || READS.contains(name);
        return request.repeat();
    }

    /** Asks once whether the whole cluster honours idempotency keys. etcd does not. */
    private boolean honoursKeys(Channel channel, Deadline deadline) throws Exception {
        if (honoursKeys == null) {
            MethodDescriptor<Boolean, Boolean> check = MethodDescriptor.newBuilder(new Empty(), new Empty())
                    .setType(MethodDescriptor.MethodType.UNARY)
                    .setFullMethodName("raftkv.Idempotency/Check")
                    .build();
            try {
                honoursKeys = new Request<>(channel, check, CallOptions.DEFAULT.withDeadline(deadline), true).repeat();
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

    private static CallOptions until(Deadline deadline, CallOptions options) {
        return options.withDeadline(deadline.minimum(Objects.requireNonNullElse(options.getDeadline(), deadline)));
    }

    private static final class Request<Q, R> {
        final MethodDescriptor<Q, R> method;
        final Q message;
        Channel channel;
        CallOptions options;
        boolean isRepeatable = true;

        Request(Channel channel, MethodDescriptor<Q, R> method, CallOptions options, Q message) {
            this.channel = channel;
            this.method = method;
            this.options = options;
            this.message = message;
        }

        /** Tries again after an expired token, with which a request has no effect, and after a temporary failure. */
        R repeat() throws Exception {
            for (; ; Thread.sleep(100)) {
                try {
                    return isRepeatable ? hedge() : attempt(options);
                } catch (StatusRuntimeException error) {
                    if (!hasExpiredToken(error) && !(isRepeatable && isTemporary(error))) {
                        throw error;
                    } else if (options.getDeadline().isExpired() || Context.current().isCancelled()) {
                        throw Status.DEADLINE_EXCEEDED.withDescription(error.getMessage()).asRuntimeException();
                    }
                }
            }
        }

        /**
         * Makes an attempt, and never cuts it short, because the request may just be slow. But its node may also be silent,
         * so backup attempts run beside it, one at a time. Only the success of a backup counts.
         */
        private R hedge() throws Exception {
            Context.CancellableContext both = Context.current().withCancellation();
            CountDownLatch answered = new CountDownLatch(1);
            Future<R> backup = THREADS.submit(both.wrap(() -> {
                Deadline next = Deadline.after(PATIENCE_SECONDS, SECONDS);
                while (!answered.await(next.timeRemaining(NANOSECONDS), NANOSECONDS)) {
                    next = Deadline.after(PATIENCE_SECONDS, SECONDS);
                    try {
                        R response = attempt(until(next, options));
                        both.close();
                        return response;
                    } catch (StatusRuntimeException ignored) {
                        // The first attempt may still succeed.
                    }
                }
                return null;
            }));
            try {
                return both.call(() -> attempt(options));
            } catch (StatusRuntimeException error) {
                answered.countDown();
                // If a backup has overtaken this attempt, it may have the only copy of a large response.
                if (backup.get() == null) {
                    throw error;
                }
                return backup.get();
            } finally {
                answered.countDown();
                both.close();
            }
        }

        private R attempt(CallOptions limited) throws ReflectiveOperationException {
            try {
                return ClientCalls.blockingUnaryCall(channel, method, limited, message);
            } catch (StatusRuntimeException error) {
                CallCredentials login = options.getCredentials();
                if (hasExpiredToken(error) && login != null) {
                    // This makes jetcd log in again. It has no public way to do that without repeating the request.
                    Method refresh = login.getClass().getMethod("refresh");
                    refresh.setAccessible(true);
                    refresh.invoke(login);
                }
                throw error;
            }
        }

        private boolean hasExpiredToken(StatusRuntimeException error) {
            String reason = error.getStatus().getDescription();
            return "etcdserver: invalid auth token".equals(reason) && options.getCredentials() != null
                    || "etcdserver: revision of auth store is old".equals(reason);
        }

        private static boolean isTemporary(StatusRuntimeException error) {
            // jetcd reports each failed login as UNAUTHENTICATED. Only the cause tells a lost node from a wrong password.
            boolean isLogin = error.getStatus().getCode() == Status.Code.UNAUTHENTICATED && error.getCause() != null;
            Status status = Status.fromThrowable(isLogin ? error.getCause() : error);
            boolean isClosed = String.valueOf(status.getDescription()).startsWith("Channel shutdown");
            return status.getCode() == Status.Code.UNAVAILABLE && !isClosed || status.getCode() == Status.Code.DEADLINE_EXCEEDED;
        }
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
