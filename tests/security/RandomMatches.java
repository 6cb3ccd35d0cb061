import com.fasterxml.jackson.databind.ObjectMapper;
import java.lang.reflect.Method;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import java.util.regex.PatternSyntaxException;

/** Prints seeded random patterns and host name templates as JSON, with the results of Java and RE2/J. */
public class RandomMatches {
    static final Random RANDOM = new Random(1);
    static final String LETTERS = "a a a b b B 1 - . _ ž Ž & ] :";
    static final String ATOMS = "a a b B 1 - _ ž & ] } : . . \\. \\- \\_ \\< \\w \\W \\d \\D \\s \\S \\x61 \\x{62} \\0141 \\055 \\t "
        + "\\Qa.\\E \\pL \\PL \\p{Lu} \\p{Ll} ^ $ \\A \\z";
    static final String JAVA_ATOMS = " \\p{Alpha} \\p{Lower} \\P{Upper} \\p{Punct} \\p{Alnum} \\p{IsAlphabetic} \\p{IsLatin} "
        + "\\p{javaLowerCase} \\p{sc=Latin} \\u0061 \\h \\V \\cA \\Z \\y";
    static final String RE2_ATOMS = " \\141 \\p{Latin} \\p{^L} \\b \\B {a {,2} \\y \\1 \\h";
    static final String MEMBERS = "a b B 1 . _ ž : $ a-b A-b --. 0-9 b-a \\w \\w-. \\d-a \\W \\s \\- \\] \\x61-\\x62 \\pL \\P{Lu}";

    public static void main(String[] arguments) throws Exception {
        Class<?> checkers = Class.forName("sun.security.util.HostnameChecker");
        Object checker = checkers.getMethod("getInstance", byte.class).invoke(null, (byte) 1);
        Method isMatched = checkers.getDeclaredMethod("isMatched", String.class, String.class, boolean.class);
        isMatched.setAccessible(true);
        List<Map<String, Object>> cases = new ArrayList<>();
        for (int index = 0; index < Integer.parseInt(arguments[0]); index++) {
            String java = sequence(true, 2), re2 = withoutFoldedLowerCase(sequence(false, 2)), replaced = "(" + plain() + ")" + plain();
            String template = name("a b A * * a* *b a*b **"), replacement = pick("<$1> $0$0 $1_$10 \\$1");
            cases.add(run("java", java, () -> repeat(0, 3, LETTERS), text -> Pattern.matches(java, text)));
            cases.add(run("re2", re2, () -> repeat(0, 3, LETTERS), text -> com.google.re2j.Pattern.matches(re2, text)));
            cases.add(run("replace", replaced, () -> repeat(0, 5, LETTERS), text -> text.replaceAll(replaced, replacement)));
            cases.get(cases.size() - 1).put("replacement", replacement);
            cases.add(run("host", template, () -> name("a b B ab aab"), host -> {
                try {
                    return isMatched.invoke(checker, host, template, false);
                } catch (ReflectiveOperationException error) {
                    throw new IllegalStateException(error);
                }
            }));
        }
        new ObjectMapper().writeValue(System.out, cases);
    }

    static Map<String, Object> run(String kind, String pattern, Supplier<String> input, Function<String, Object> result) {
        List<String> texts = java.util.stream.Stream.generate(input).limit(40).distinct().toList();
        Map<String, Object> found = new HashMap<>(Map.of("kind", kind, "pattern", pattern, "texts", texts));
        try {
            found.put("results", texts.stream().map(result).toList());
        } catch (PatternSyntaxException | com.google.re2j.PatternSyntaxException invalid) {
            found.put("results", null);
        }
        return found;
    }

    /** RE2/J 1.8 has an incomplete table of case folding for this class: `(?i)\p{Ll}` matches `K`, but not `B`. */
    static String withoutFoldedLowerCase(String pattern) {
        return pattern.contains("(?i") ? pattern.replace("\\p{Ll}", "\\p{Lu}") : pattern;
    }

    static String sequence(boolean isJava, int depth) {
        StringBuilder text = new StringBuilder();
        if (RANDOM.nextInt(6) == 0) {
            text.append(pick(isJava ? "(?i) (?iu) (?U) (?x) (?s) (?-i)" : "(?i) (?U) (?s) (?-i) (?x)"));
        }
        for (int count = 1 + RANDOM.nextInt(3); count > 0; count--) {
            text.append(atom(isJava, depth));
            if (RANDOM.nextInt(5) < 2) {
                text.append(pick("* * * + ? ? *? +? {2} {0,2} {1,} {0} *+ ?+ {1}{2} ** {2,1}"));
            }
            text.append(RANDOM.nextInt(8) == 0 ? "|" : "");
        }
        return text.toString();
    }

    static String atom(boolean isJava, int depth) {
        return switch (RANDOM.nextInt(depth == 0 ? 6 : 8)) {
            case 0, 1 -> characterClass(isJava, depth);
            case 6 -> pick("( (?: (?i: (?= (?! (?>") + sequence(isJava, depth - 1) + ")";
            case 7 -> isJava ? pick("(?<=a) (?<![b.]) (?<!a|bb) (.)\\1 () (?:)") : pick("() (?:) (a|) (");
            default -> pick(ATOMS + (isJava ? JAVA_ATOMS : RE2_ATOMS));
        };
    }

    static String characterClass(boolean isJava, int depth) {
        String members = pick(", , , , - ]").replace(",", "") + repeat(1, 2, MEMBERS);
        if (depth > 0 && RANDOM.nextInt(4) == 0) {
            members += isJava ? pick("&& ,").replace(",", "") + characterClass(true, depth - 1)
                : pick("[:alpha:] [:^lower:] [:word:] [:none:] [ &&a ~~");
        }
        return pick("[ [ [^") + members + (RANDOM.nextInt(6) == 0 ? "-]" : "]");
    }

    /** Without repeated groups, whose last capture is not defined alike. */
    static String plain() {
        return repeat(1, 2, ". .* .*? .+ a* [\\w-.]+ \\W? (?:a|ab) (?=b) (?<!a) \\b ^ $");
    }

    /** Only the first label has wildcards. Java 17 allows more of them under a private authority, and Java 25 does not. */
    static String name(String labels) {
        return pick(labels) + repeat(0, 2, ".a .a .B");
    }

    static String repeat(int min, int max, String choices) {
        StringBuilder text = new StringBuilder();
        for (int count = min + RANDOM.nextInt(max - min + 1); count > 0; count--) {
            text.append(pick(choices));
        }
        return text.toString();
    }

    static String pick(String choices) {
        String[] all = choices.split(" ");
        return all[RANDOM.nextInt(all.length)];
    }
}
