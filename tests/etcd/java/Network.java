import io.grpc.CallOptions;
import io.grpc.Channel;
import io.grpc.ClientCall;
import io.grpc.ClientInterceptor;
import io.grpc.Context;
import io.grpc.Contexts;
import io.grpc.Deadline;
import io.grpc.ForwardingClientCall.SimpleForwardingClientCall;
import io.grpc.ForwardingClientCallListener.SimpleForwardingClientCallListener;
import io.grpc.Metadata;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;

/** Counts the attempts of one method, and decides when and how each of them ends. */
final class Network implements ClientInterceptor {
    interface Script {
        /** Gets the number of an attempt, counted from 1, and the node's answer. Returns what the client will see. */
        CompletableFuture<Status> deliver(int number, Status answer);
    }

    final AtomicInteger attempts = new AtomicInteger();
    /** The status with which the first attempt has ended for the client. */
    final CompletableFuture<Status> firstEnd = new CompletableFuture<>();
    private final String name;
    private final Script script;

    Network(String name, Script script) {
        this.name = name;
        this.script = script;
    }

    static Network healthy(String name) {
        return new Network(name, (number, answer) -> now(answer));
    }

    static Network losingFirstAnswer(String name) {
        return new Network(name, (number, answer) -> now(number == 1 ? Status.UNAVAILABLE : answer));
    }

    static CompletableFuture<Status> now(Status status) {
        return CompletableFuture.completedFuture(status);
    }

    static CompletableFuture<Status> never() {
        return new CompletableFuture<>();
    }

    @Override
    public <Q, R> ClientCall<Q, R> interceptCall(MethodDescriptor<Q, R> method, CallOptions options, Channel next) {
        if (!method.getFullMethodName().equals(name)) {
            return next.newCall(method, options);
        }
        int number = attempts.incrementAndGet();
        CompletableFuture<Status> end = number == 1 ? firstEnd : new CompletableFuture<>();
        // An attempt whose answer is held back still ends at its deadline, or when it is cancelled.
        Context.current().addListener(context -> end.complete(Contexts.statusFromCancelled(context)), Runnable::run);
        Deadline deadline = options.getDeadline();
        if (deadline != null) {
            end.completeOnTimeout(Status.DEADLINE_EXCEEDED, deadline.timeRemaining(TimeUnit.NANOSECONDS), TimeUnit.NANOSECONDS);
        }
        Executor callbacks = Objects.requireNonNullElse(options.getExecutor(), Runnable::run);
        return new SimpleForwardingClientCall<>(next.newCall(method, options)) {
            @Override
            public void start(Listener<R> listener, Metadata fields) {
                super.start(new SimpleForwardingClientCallListener<>(listener) {
                    @Override
                    public void onClose(Status answer, Metadata trailers) {
                        script.deliver(number, answer).thenAccept(end::complete);
                        end.thenAcceptAsync(status -> listener.onClose(status, trailers), callbacks);
                    }
                }, fields);
            }
        };
    }
}
