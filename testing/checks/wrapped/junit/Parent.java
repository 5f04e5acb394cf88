import millrace.junit.Millrace;

/** Starts brokers without JUnit on the class path, prints their process id, and waits for its input. */
class Parent {
    public static void main(String[] arguments) throws Exception {
        try (var millrace = Millrace.start()) {
            System.out.println(millrace.pid());
            System.in.read();
        }
    }
}
