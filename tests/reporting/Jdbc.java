import java.math.BigDecimal;
import java.net.URI;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.time.OffsetDateTime;
import java.util.ArrayList;

/** Reads the table `kinds` and its description as tools do, and prints what it finds. */
public class Jdbc {
  public static void main(String[] arguments) throws SQLException {
    var url = URI.create(System.getenv("HOLDFAST_POSTGRES"));
    var account = url.getUserInfo().split(":");
    var address = "jdbc:postgresql://" + url.getHost() + ":" + url.getPort() + url.getPath() + "?" + url.getRawQuery();
    try (var connection = DriverManager.getConnection(address, account[0], account[1])) {
      var catalog = connection.getMetaData();
      print(catalog.getTables(null, null, "k%", new String[] {"TABLE"}), ".", "TABLE_SCHEM", "TABLE_NAME");
      print(catalog.getColumns(null, "public", "kinds", "%"), " ", "COLUMN_NAME", "TYPE_NAME");
      print(catalog.getPrimaryKeys(null, "public", "kinds"), "", "COLUMN_NAME");
      catalog.getSchemas();
      catalog.getCatalogs();
      catalog.getImportedKeys(null, "public", "kinds");
      catalog.getIndexInfo(null, "public", "kinds", false, true);
      catalog.getTablePrivileges(null, "public", "kinds");
      catalog.getTypeInfo();
      catalog.getSQLKeywords();
      connection.setTransactionIsolation(catalog.getDefaultTransactionIsolation());
      connection.setReadOnly(true);
      connection.setAutoCommit(false);

      var query = connection.prepareStatement("SELECT * FROM kinds WHERE a_decimal = ? AND a_time > ? AND key = ?");
      query.setBigDecimal(1, new BigDecimal("-12345.678"));
      query.setObject(2, OffsetDateTime.parse("2026-01-01T00:00:00+01:00"));
      query.setString(3, "full");
      ResultSet row = null;
      // From the fifth run on, the statement is prepared, and its results are binary.
      for (int run = 0; run < 7; run++) row = query.executeQuery();
      row.next();
      row.getMetaData().isNullable(2);
      var time = row.getObject("a_time", OffsetDateTime.class);
      System.out.println(row.getLong("a_int") + " " + row.getBigDecimal("a_decimal") + " " + time);

      var statement = connection.createStatement();
      statement.setFetchSize(1000);
      int count = 0;
      for (var rows = statement.executeQuery("SELECT generate_series(1, 2500)"); rows.next(); ) count++;
      System.out.println(count);
      try {
        statement.executeUpdate("DELETE FROM kinds");
      } catch (SQLException error) {
        System.out.println(error.getSQLState());
      }
      connection.rollback();
    }
  }

  static void print(ResultSet rows, String separator, String... columns) throws SQLException {
    var all = new ArrayList<String>();
    while (rows.next()) {
      var cells = new ArrayList<String>();
      for (var column : columns) cells.add(rows.getString(column));
      all.add(String.join(separator, cells));
    }
    System.out.println(String.join(", ", all));
  }
}
