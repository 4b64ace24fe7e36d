import com.google.protobuf.ByteString;
import com.google.protobuf.UnknownFieldSet;
import io.grpc.Context;
import io.grpc.Status;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;

/**
 * {@code SafeRetriesTest RAFTKV ETCD} runs all public methods of this class at the same time. The node of raftkv must have
 * the user root with the password secret, and the node of etcd no users.
 */
final class SafeRetriesTest {
    private static final String PUT = "etcdserverpb.KV/Put";
    private static final String RANGE = "etcdserverpb.KV/Range";
    private static final String DELETE = "etcdserverpb.KV/DeleteRange";
    private static final String COMPACT = "etcdserverpb.KV/Compact";
    private static final String GRANT = "etcdserverpb.Lease/LeaseGrant";
    private static final String REVOKE = "etcdserverpb.Lease/LeaseRevoke";
    private static final String LOGIN = "etcdserverpb.Auth/Authenticate";
    private static final String LOCK = "v3lockpb.Lock/Lock";
    private static final String CAMPAIGN = "v3electionpb.Election/Campaign";

    private final String raftkv;
    private final String etcd;
    private final Client other;

    private SafeRetriesTest(String raftkv, String etcd) throws Exception {
        this.raftkv = raftkv;
        this.etcd = etcd;
        other = new Client(raftkv, Network.healthy(""));
        other.begin(PUT, "start").get();
    }

    public static void main(String[] arguments) throws Exception {
        SafeRetriesTest tests = new SafeRetriesTest(arguments[0], arguments[1]);
        Map<String, Future<?>> outcomes = new TreeMap<>();
        for (Method test : SafeRetriesTest.class.getDeclaredMethods()) {
            if (test.getModifiers() == Modifier.PUBLIC) {
                outcomes.put(test.getName(), inThread(() -> test.invoke(tests)));
            }
        }
        int failures = 0;
        for (var outcome : outcomes.entrySet()) {
            try {
                outcome.getValue().get(2, TimeUnit.MINUTES);
                System.out.println("passed  " + outcome.getKey());
            } catch (ExecutionException error) {
                System.out.println("FAILED  " + outcome.getKey() + ": " + error.getCause().getCause());
                failures++;
            }
        }
        System.exit(failures);
    }

    public void aWriteIsAppliedOnceAfterALostAnswerAndAnExpiredToken() throws Exception {
        for (int ownRetries : List.of(0, 2)) {
            CompletableFuture<Client> client = new CompletableFuture<>();
            Network network = new Network(PUT, (number, answer) -> {
                if (number == 1) {
                    client.join().login.token = "expired";
                }
                return Network.now(number == 1 ? Status.UNAVAILABLE : answer);
            });
            client.complete(connect(network));
            client.join().ownRetries = ownRetries;
            client.join().wrapped(PUT, "once/" + ownRetries);
            equal(version(other, "once/" + ownRetries), 1L);
            equal(network.attempts.get() >= 3, true);
        }
    }

    public void aGrantWhoseAnswerIsLostCreatesOneLease() throws Exception {
        // A second grant of this id would be refused.
        equal(Client.number(connect(Network.losingFirstAnswer(GRANT)).wrapped(GRANT, 600, 77), 2), 77L);
    }

    public void aWriteThatDidNotGetItsKeyIsNotRepeated() throws Exception {
        Client client = connect(Network.losingFirstAnswer(PUT));
        client.executor = Executors.newSingleThreadExecutor();
        equal(failureOf(() -> client.wrapped(PUT, "keyless")), Status.Code.UNAVAILABLE);
        equal(version(other, "keyless"), 1L);
    }

    public void noWriteIsRepeatedAtEtcd() throws Exception {
        Client client = new Client(etcd, Network.losingFirstAnswer(PUT));
        client.password = null;
        equal(failureOf(() -> client.wrapped(PUT, "a")), Status.Code.UNAVAILABLE);
        equal(version(client, "a"), 1L);
    }

    public void aCompactionIsNotRepeated() throws Exception {
        Client client = connect(Network.losingFirstAnswer(COMPACT));
        equal(failureOf(() -> client.wrapped(COMPACT, 2)), Status.Code.UNAVAILABLE);
    }

    public void aLockKeepsItsPlace() throws Exception {
        keepsItsPlace(LOCK, "lock");
    }

    public void aCampaignKeepsItsPlace() throws Exception {
        keepsItsPlace(CAMPAIGN, "election");
    }

    private void keepsItsPlace(String method, String name) throws Exception {
        long holder = grant();
        other.begin(method, name, holder).get();
        Network network = Network.healthy(method);
        Client client = connect(network);
        Future<?> waiter = inThread(() -> client.wrapped(method, name, grant()));
        while (Client.number(other.begin(RANGE, name + "/", name + "0").get(), 4) < 2) {
            equal(waiter.isDone(), false);
        }
        other.begin(method, name, grant());
        // The holder stays for as long as the wrapper waits for a silent node.
        connect(new Network(RANGE, (number, answer) -> number == 1 ? Network.never() : Network.now(answer))).wrapped(RANGE, name);
        other.begin(REVOKE, holder).get();
        waiter.get();
        equal(network.attempts.get(), 1);
    }

    public void aLockEndsAtTheLimitOfItsCall() throws Exception {
        other.begin(LOCK, "held", grant()).get();
        long lease = grant();
        equal(failureOf(() -> SafeRetries.call(1, () -> other.begin(LOCK, "held", lease).get())), Status.Code.DEADLINE_EXCEEDED);
    }

    public void aLeaderProclaimsWithAnExpiredToken() throws Exception {
        ByteString leader = Client.bytes(other.begin(CAMPAIGN, "proclaimed", grant()).get(), 2);
        Client client = connect(Network.healthy(""));
        client.ownRetries = 0;
        client.login.token = "expired";
        client.wrapped("v3electionpb.Election/Proclaim", leader, "news");
    }

    public void aLockOutsideOfACallIsTakenWithAnExpiredToken() throws Exception {
        Network network = Network.healthy(LOCK);
        Client client = connect(network);
        client.login.token = "expired";
        client.begin(LOCK, "unwrapped", grant()).get();
        equal(network.attempts.get(), 2);
    }

    public void aWrongPasswordIsNotRetried() throws Exception {
        Network network = Network.healthy(LOGIN);
        Client client = connect(network);
        client.password = "wrong";
        client.login.refresh();
        equal(failureOf(() -> client.wrapped(PUT, "refused")), Status.Code.UNAUTHENTICATED);
        // On a slow machine, a backup attempt may log in too.
        equal(network.attempts.get() <= 2, true);
    }

    public void aLoginWhoseAnswerIsLostIsRepeated() throws Exception {
        Client client = connect(Network.losingFirstAnswer(LOGIN));
        client.login.refresh();
        client.wrapped(PUT, "login");
        equal(version(other, "login"), 1L);
    }

    public void noThreadKeepsTheProgramAlive() throws Exception {
        equal(SafeRetries.executor().submit(() -> Thread.currentThread().isDaemon()).get(), true);
    }

    public void aCancelledHandlerCanRevokeItsLeases() throws Exception {
        long first = grant();
        long second = grant();
        Context.CancellableContext handler = Context.current().withCancellation();
        handler.close();
        handler.call(() -> other.begin(REVOKE, first).get());
        handler.call(() -> other.wrapped(REVOKE, second));
    }

    public void aSlowReadIsNotCutShort() throws Exception {
        CompletableFuture<Status> slow = Network.never();
        Network network = new Network(RANGE, (number, answer) -> {
            if (number > 1) {
                slow.complete(Status.OK);
            }
            return number == 1 ? slow : Network.never();
        });
        equal(Client.number(connect(network).wrapped(RANGE, "start"), 4), 1L);
    }

    public void aWritePassesSilentNodesAndThenCancelsItsFirstAttempt() throws Exception {
        Network network = new Network(PUT, (number, answer) -> number <= 2 ? Network.never() : Network.now(answer));
        connect(network).wrapped(PUT, "silent");
        equal(version(other, "silent"), 1L);
        equal(network.firstEnd.get().getCode(), Status.Code.CANCELLED);
    }

    // The cluster stores no large response, so the backup attempt fails, and does so before the response has arrived.
    public void aLargeResponseSurvivesTheFailureOfABackup() throws Exception {
        other.begin(PUT, "large", "x".repeat(100_000)).get();
        CompletableFuture<Status> slow = Network.never();
        Network network = new Network(DELETE, (number, answer) -> {
            if (number == 3) {
                slow.complete(Status.OK);
            }
            return number == 1 ? slow : Network.now(answer);
        });
        UnknownFieldSet deleted = connect(network).wrapped(DELETE, "large", null, 1);
        equal(Client.bytes(deleted, 3).size() > 100_000, true);
    }

    public void aRequestEndsWhenItsCallerLeaves() throws Exception {
        CompletableFuture<Void> isSent = new CompletableFuture<>();
        Network network = new Network(PUT, (number, answer) -> {
            isSent.complete(null);
            return Network.never();
        });
        Client client = connect(network);
        SafeRetries.call(40, () -> {
            client.begin(PUT, "left");
            return isSent.get(40, TimeUnit.SECONDS);
        });
        equal(network.firstEnd.get().getCode(), Status.Code.CANCELLED);
    }

    public void aClosedClientFailsWithoutRetries() throws Exception {
        Network network = Network.healthy(RANGE);
        Client client = connect(network);
        client.channel.shutdownNow();
        equal(failureOf(() -> client.wrapped(RANGE, "closed")), Status.Code.UNAVAILABLE);
        equal(network.attempts.get(), 1);
    }

    // After UNAVAILABLE, jetcd would repeat a grant without its key.
    public void aWriteThatNeverSucceedsEndsWithItsDeadline() throws Exception {
        Client client = connect(new Network(GRANT, (number, answer) -> Network.now(Status.UNAVAILABLE)));
        equal(failureOf(() -> SafeRetries.call(2, () -> client.begin(GRANT, 600).get())), Status.Code.DEADLINE_EXCEEDED);
    }

    private Client connect(Network network) {
        Client client = new Client(raftkv, network);
        client.login.token = other.login.token;
        return client;
    }

    private long grant() throws Exception {
        return Client.number(other.begin(GRANT, 600).get(), 2);
    }

    private static long version(Client client, String key) throws Exception {
        return Client.number(client.begin(RANGE, key).get(), 2, 4);
    }

    private static Status.Code failureOf(Callable<?> request) {
        try {
            request.call();
            return Status.Code.OK;
        } catch (Exception error) {
            return Status.fromThrowable(error).getCode();
        }
    }

    private static Future<?> inThread(Callable<?> task) {
        FutureTask<?> outcome = new FutureTask<>(task);
        new Thread(outcome).start();
        return outcome;
    }

    private static void equal(Object actual, Object expected) {
        if (!expected.equals(actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }
}
