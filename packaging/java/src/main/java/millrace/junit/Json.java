package millrace.junit;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** Enough JSON for {@code millrace dev}. A library could conflict with the version that a project uses. */
final class Json {
    private final String text;
    private int at;

    private Json(String text) {
        this.text = text;
    }

    /** Returns a Map, List, String, Long, Double, Boolean or null. The text must be valid. */
    static Object read(String text) {
        return new Json(text).value();
    }

    /** Writes an object whose values are strings and numbers. */
    static String write(Map<String, ?> fields) {
        StringJoiner object = new StringJoiner(",", "{", "}");
        fields.forEach((name, value) -> object.add(quote(name) + ":" + (value instanceof String s ? quote(s) : value)));
        return object.toString();
    }

    private static String quote(String text) {
        StringBuilder quoted = new StringBuilder("\"");
        for (char next : text.toCharArray()) {
            quoted.append(next < ' ' || next == '"' || next == '\\' ? String.format("\\u%04x", (int) next) : next);
        }
        return quoted.append('"').toString();
    }

    private Object value() {
        if (take('{')) {
            Map<Object, Object> fields = new HashMap<>();
            for (; !take('}'); take(',')) {
                Object name = value();
                take(':');
                fields.put(name, value());
            }
            return fields;
        }
        if (take('[')) {
            List<Object> items = new ArrayList<>();
            for (; !take(']'); take(',')) {
                items.add(value());
            }
            return items;
        }
        return take('"') ? string() : word();
    }

    private String string() {
        StringBuilder string = new StringBuilder();
        for (char next; (next = text.charAt(at++)) != '"'; ) {
            if (next != '\\') {
                string.append(next);
            } else if (text.charAt(at) == 'u') {
                string.append((char) Integer.parseInt(text, at + 1, at + 5, 16));
                at += 5;
            } else {
                string.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(at++))));
            }
        }
        return string.toString();
    }

    private Object word() {
        int start = at;
        while (at < text.length() && ",]}".indexOf(text.charAt(at)) < 0) {
            at++;
        }
        String word = text.substring(start, at).strip();
        return switch (word) {
            case "null" -> null;
            case "true", "false" -> Boolean.valueOf(word);
            default -> word.matches("-?\\d{1,18}") ? (Object) Long.valueOf(word) : (Object) Double.valueOf(word);
        };
    }

    private boolean take(char expected) {
        while (Character.isWhitespace(text.charAt(at))) {
            at++;
        }
        boolean isNext = text.charAt(at) == expected;
        at += isNext ? 1 : 0;
        return isNext;
    }
}
