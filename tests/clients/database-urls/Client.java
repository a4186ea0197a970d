// Reads lines of a URL, a tab and a query. Prints a line for each: the query's value, or ERROR and the reason.

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.DriverManager;
import java.sql.SQLException;

public class Client {
    public static void main(String[] arguments) {
        for (String line : new BufferedReader(new InputStreamReader(System.in)).lines().toList()) {
            String[] fields = line.split("\t");
            try (var connection = DriverManager.getConnection(fields[0]);
                    var rows = connection.createStatement().executeQuery(fields[1])) {
                System.out.println(rows.next() ? rows.getString(1) : "no row");
            } catch (SQLException error) {
                System.out.println("ERROR " + error.getMessage().replace('\n', ' '));
            }
        }
    }
}
