package kula.connect;

import java.util.HashMap;
import java.util.Map;

/** Events and settings for tests. Events are written with single quotes. */
final class Samples {
    static final String PLAIN = """
            {'op':'schema','keyspace':'shop','table':'t','kind':'lww','types':{},'columns':[\
            {'name':'id','type':'int','kind':'partition_key'},{'name':'v','type':'text','kind':'regular','id':'1'}]}""";
    static final String CLUSTERED = PLAIN.replace("]}",
            ",{'name':'c','type':'int','kind':'clustering','order':'asc'},{'name':'s','type':'text','kind':'static','id':'2'}]}");

    private Samples() {}

    static String upsert(int id) {
        return "{'op':'upsert','key':{'id':" + id + "},'row':{'id':" + id + ",'v':'é'},'timestamp':1700000000000123}";
    }

    static String mark(String cursor) {
        return "{'op':'mark','cursor':'" + cursor + "','complete_until':'2027-01-04T10:00:01Z','covers':'all'}";
    }

    static Map<String, Object> json(String text) {
        return Json.parseObject(text.replace('\'', '"'));
    }

    static Map<String, String> properties(String... pairs) {
        Map<String, String> properties = new HashMap<>(Map.of("kula.urls", "http://127.0.0.1:7080", "kula.table", "shop.t"));
        for (String pair : pairs) {
            properties.put(pair.split("=", 2)[0], pair.split("=", 2)[1]);
        }
        return properties;
    }
}
