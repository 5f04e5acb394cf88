package millrace.junit;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.Locale;

/** Unpacks the jar's binary for this platform into the user's cache, where a killed test leaves no further copy. */
final class Binary {
    private static Path unpacked;

    private Binary() {}

    static synchronized Path path() {
        if (unpacked == null) {
            try {
                unpacked = unpack(platform());
            } catch (IOException error) {
                throw new MillraceException("cannot unpack the binary of millrace: " + error, error);
            }
        }
        return unpacked;
    }

    private static String platform() {
        String system = System.getProperty("os.name").toLowerCase(Locale.ROOT).replace("mac os x", "darwin");
        return system + "-" + System.getProperty("os.arch").replace("x86_64", "amd64").replace("aarch64", "arm64");
    }

    private static Path unpack(String platform) throws IOException {
        Path path;
        try (InputStream hash = Binary.class.getResourceAsStream(platform + "/hash")) {
            if (hash == null) {
                String remedy = ": build the jar with one, or set `binary` in @MillraceTest";
                throw new MillraceException("millrace-junit has no binary for " + platform + remedy, null);
            }
            path = folder(new String(hash.readAllBytes(), UTF_8).strip()).resolve("millrace");
        }
        if (Files.exists(path)) {
            return path;
        }
        // A build may run several JVMs at once, so only a complete file gets the name.
        Path partial = Files.createTempFile(path.getParent(), "partial-", "");
        try (InputStream binary = Binary.class.getResourceAsStream(platform + "/millrace")) {
            Files.copy(binary, partial, StandardCopyOption.REPLACE_EXISTING);
            Files.setPosixFilePermissions(partial, PosixFilePermissions.fromString("rwxr-xr-x"));
            return Files.move(partial, path, StandardCopyOption.ATOMIC_MOVE);
        } finally {
            Files.deleteIfExists(partial);
        }
    }

    private static Path folder(String hash) throws IOException {
        Path cache = Path.of(System.getenv().getOrDefault("XDG_CACHE_HOME", ""));
        if (!cache.isAbsolute()) {
            cache = Path.of(System.getProperty("user.home"), ".cache");
        }
        Path folder = cache.resolve("millrace").resolve(hash);
        // A container's user may have no home.
        boolean isUsable = folder.isAbsolute() && (folder.toFile().mkdirs() || Files.isDirectory(folder));
        return isUsable ? folder : Files.createTempDirectory("millrace-binary-");
    }
}
