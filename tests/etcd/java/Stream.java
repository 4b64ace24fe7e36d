/** Puts the key {@code stream} at a node without users until standard input has a byte, and prints the number of puts. */
final class Stream {
    private Stream() {}

    public static void main(String[] arguments) throws Exception {
        Client client = new Client(arguments[0], Network.healthy(""));
        client.password = null;
        int count = 0;
        for (; System.in.available() == 0; count++) {
            SafeRetries.call(120, () -> client.begin("etcdserverpb.KV/Put", "stream").get());
        }
        System.out.println(count);
        client.channel.shutdownNow();
    }
}
