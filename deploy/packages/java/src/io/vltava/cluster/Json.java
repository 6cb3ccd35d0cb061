package io.vltava.cluster;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;

/**
 * Reads the supervisor's replies, which are valid JSON without white space. A library for this would join the class path
 * of the application under test.
 */
final class Json {
    private final String text;
    private int position;

    private Json(String text) {
        this.text = text;
    }

    static Object parse(String text) {
        return new Json(text).value();
    }

    private Object value() {
        if (take('"')) {
            return restOfString();
        }
        if (take('[')) {
            return valuesUntil(']');
        }
        if (take('{')) {
            List<Object> items = valuesUntil('}');
            var object = new HashMap<Object, Object>();
            for (int index = 0; index < items.size(); index += 2) {
                object.put(items.get(index), items.get(index + 1));
            }
            return object;
        }
        int start = position;
        while (",]}".indexOf(text.charAt(position)) < 0) {
            position++;
        }
        String word = text.substring(start, position);
        return switch (word) {
            case "null" -> null;
            case "true", "false" -> Boolean.valueOf(word);
            default -> Double.valueOf(word);
        };
    }

    private List<Object> valuesUntil(char end) {
        var values = new ArrayList<Object>();
        while (!take(end)) {
            if (!take(',') && !take(':')) {
                values.add(value());
            }
        }
        return values;
    }

    private String restOfString() {
        var string = new StringBuilder();
        while (!take('"')) {
            if (!take('\\')) {
                string.append(text.charAt(position++));
            } else if (take('u')) {
                string.append((char) Integer.parseInt(text, position, position + 4, 16));
                position += 4;
            } else {
                string.append("\"\\/\b\f\n\r\t".charAt("\"\\/bfnrt".indexOf(text.charAt(position++))));
            }
        }
        return string.toString();
    }

    private boolean take(char expected) {
        boolean isNext = text.charAt(position) == expected;
        position += isNext ? 1 : 0;
        return isNext;
    }
}
