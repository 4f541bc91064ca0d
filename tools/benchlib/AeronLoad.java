// SPDX-License-Identifier: Apache-2.0

import io.aeron.Aeron;
import io.aeron.ImageFragmentAssembler;
import io.aeron.Publication;
import io.aeron.Subscription;
import io.aeron.driver.MediaDriver;
import io.aeron.driver.ThreadingMode;
import io.aeron.logbuffer.FragmentHandler;
import java.nio.ByteBuffer;
import java.util.Arrays;
import org.agrona.DirectBuffer;
import org.agrona.SystemUtil;
import org.agrona.concurrent.UnsafeBuffer;

/**
 * Runs one end of a load over Aeron. tools/bench runs it.
 *
 * <pre>AeronLoad echo|request|consume|publish FOLDER own|shared IN_CHANNEL OUT_CHANNEL SIZE WINDOW SECONDS</pre>
 *
 * <p>The program starts its own media driver in FOLDER, or shares the one that runs there. It then prints "ready". The roles
 * request and consume print their figures as JSON, and the others run until they are killed.
 *
 * <p>One thread runs both the application and the driver, so that each end needs one core. Aeron's sample programs spin in at
 * least two threads at each end.
 */
public final class AeronLoad {
    private static final int REQUEST_STREAM = 1;
    private static final int RESPONSE_STREAM = 2;
    /** The JIT compiler shares the core, and needs this time to finish. */
    private static final long WARM_UP_NS = 3_000_000_000L;
    private static final long PATIENCE_NS = 300_000_000_000L;
    /** The most messages or fragments in one loop iteration. */
    private static final int BURST = 256;
    /** The conductors carry no messages, so they run only once in so many iterations. */
    private static final int CONDUCTOR_PERIOD = 256;
    private static final int SAMPLES_MAX = 10_000_000;

    private final MediaDriver driver;
    private final Aeron aeron;
    private final boolean usesNetwork;
    private final UnsafeBuffer message;
    private final long measuredNs;
    private final long deadlineNs;
    private final long[] latenciesNs = new long[SAMPLES_MAX];
    private int samples;
    private long iterations;
    private long received;
    private boolean isWarm;
    private long phaseStartNs;
    private long phaseStartCount;

    private AeronLoad(String folder, boolean ownsDriver, boolean usesNetwork, int size, double seconds) {
        Aeron.Context client = new Aeron.Context().aeronDirectoryName(folder).useConductorAgentInvoker(true);
        if (ownsDriver) {
            driver = MediaDriver.launch(new MediaDriver.Context().aeronDirectoryName(folder).threadingMode(ThreadingMode.INVOKER));
            client.driverAgentInvoker(driver.sharedAgentInvoker());
        } else {
            driver = null;
        }
        aeron = Aeron.connect(client);
        this.usesNetwork = usesNetwork;
        message = new UnsafeBuffer(ByteBuffer.allocateDirect(size));
        measuredNs = (long) (seconds * 1e9);
        deadlineNs = System.nanoTime() + measuredNs + PATIENCE_NS;
    }

    /** Lets the driver send and receive, and runs the conductors when they are due. */
    private void runAgents() {
        boolean isDue = ++iterations % CONDUCTOR_PERIOD == 0;
        if (driver != null && (usesNetwork || isDue)) {
            driver.sharedAgentInvoker().invoke();
        }
        if (isDue) {
            aeron.conductorAgentInvoker().invoke();
            if (System.nanoTime() - deadlineNs > 0) {
                throw new IllegalStateException("timed out waiting for the other end");
            }
        }
    }

    private void awaitPeer(Subscription in) {
        while (!in.isConnected()) {
            runAgents();
        }
    }

    private void countMessage(DirectBuffer buffer, int offset, int length) {
        if (length != message.capacity()) {
            throw new IllegalStateException("received a message of " + length + " bytes");
        }
        received++;
    }

    /** Ends the warm-up when it is due. Returns true, after printing the figures, when the measured time has passed too. */
    private boolean isFinished() {
        long nowNs = System.nanoTime();
        long count = received - phaseStartCount;
        if (count == 0 || nowNs - phaseStartNs < (isWarm ? measuredNs : WARM_UP_NS)) {
            return false;
        }
        if (isWarm) {
            Arrays.sort(latenciesNs, 0, samples);
            System.out.println("{\"rate\": " + count * 1e9 / (nowNs - phaseStartNs)
                + ", \"p50\": " + latenciesNs[samples / 2] / 1e3 + "\n}");
            return true;
        }
        isWarm = true;
        phaseStartNs = nowNs;
        phaseStartCount = received;
        samples = 0;
        return false;
    }

    private void echo(Subscription in, Publication out) {
        FragmentHandler handler = (buffer, offset, length, header) -> {
            while (out.offer(buffer, offset, length) < 0) {
                runAgents();
            }
        };
        while (true) {
            runAgents();
            in.poll(handler, BURST);
        }
    }

    private void request(Subscription in, Publication out, int window) {
        FragmentHandler handler = (buffer, offset, length, header) -> {
            countMessage(buffer, offset, length);
            if (window == 1 && samples < SAMPLES_MAX) {
                latenciesNs[samples++] = System.nanoTime() - buffer.getLong(offset);
            }
        };
        awaitPeer(in);
        phaseStartNs = System.nanoTime();
        for (long sent = 0; !isFinished(); ) {
            message.putLong(0, System.nanoTime());
            while (sent - received < window && out.offer(message) > 0) {
                sent++;
            }
            runAgents();
            in.poll(handler, BURST);
        }
    }

    private void consume(Subscription in) {
        FragmentHandler handler = new ImageFragmentAssembler((buffer, offset, length, header) -> countMessage(buffer, offset, length));
        awaitPeer(in);
        phaseStartNs = System.nanoTime();
        while (!isFinished()) {
            runAgents();
            in.poll(handler, BURST);
        }
    }

    private void publish(Publication out) {
        while (true) {
            int sent = 0;
            while (sent < BURST && out.offer(message) > 0) {
                sent++;
            }
            runAgents();
        }
    }

    public static void main(String[] args) {
        if (args.length != 8) {
            System.err.println("usage: AeronLoad ROLE FOLDER own|shared IN_CHANNEL OUT_CHANNEL SIZE WINDOW SECONDS");
            System.exit(2);
        }
        String role = args[0];
        String inChannel = args[3];
        String outChannel = args[4];
        // Both files are Aeron's own, from its jar.
        SystemUtil.loadPropertiesFiles("low-latency.properties", "aeron-throughput.properties");
        AeronLoad load = new AeronLoad(args[1], args[2].equals("own"), inChannel.startsWith("aeron:udp"),
            Integer.parseInt(args[5]), Double.parseDouble(args[7]));
        Aeron aeron = load.aeron;
        System.out.println("ready");
        switch (role) {
            case "echo" -> load.echo(aeron.addSubscription(inChannel, REQUEST_STREAM),
                aeron.addExclusivePublication(outChannel, RESPONSE_STREAM));
            case "request" -> load.request(aeron.addSubscription(inChannel, RESPONSE_STREAM),
                aeron.addExclusivePublication(outChannel, REQUEST_STREAM), Integer.parseInt(args[6]));
            case "consume" -> load.consume(aeron.addSubscription(inChannel, REQUEST_STREAM));
            case "publish" -> load.publish(aeron.addExclusivePublication(outChannel, REQUEST_STREAM));
            default -> throw new IllegalArgumentException("there is no role " + role);
        }
    }
}
